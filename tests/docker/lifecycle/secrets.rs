//! What a reader of Docker's API learns, and what Docker's rotations replace.

use std::{collections::BTreeSet, fs, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD as BASE64};
use miniz_oxide::inflate::decompress_to_vec;

use crate::{A, AGREED, B, CLIENTS, DEPLOY, INTERVAL, NAMES, SETTLED, Scene};

pub(crate) const STOP_AGENT: &str = "systemctl stop overlay-docker.socket overlay-agent";

/// Keeps every different reply in `/share/seen`. Only `/swarm` is left out, which has Docker's own tokens.
const READ: &str = r#"mkdir -p /share/seen; cat >/run/read <<'END'
get() { curl --silent --no-buffer --unix-socket /run/docker.sock "http://docker/$1"; }
get events >>/share/seen/events &
while sleep 0.3; do
    get '{configs,secrets,networks,services,tasks,nodes,plugins,volumes,containers/json?all=1,info}' |
        sed 's/"SystemTime":"[^"]*"//; s/"N\(Fd\|Goroutines\)":[0-9]*//g' >/run/reply
    cp --no-clobber /run/reply "/share/seen/$(md5sum </run/reply | cut -c-32)"
done
END
systemd-run bash /run/read"#;

/// How tokens, unlock keys, the CA's key and the keys of the gossip are written.
const MARKS: [&str; 4] = ["SWMTKN", "SWMKEY", "PRIVATE KEY", "\"secret\":"];

const TOKENS: [&str; 2] = [
    "overlay swarm join-token --quiet worker",
    "overlay swarm join-token --quiet manager",
];

/// The data, and all that base64 and DEFLATE hide in it.
fn unpacked(data: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(data).into_owned();
    let words = data.split(|byte| !byte.is_ascii_alphanumeric() && !b"+/".contains(byte));
    let words: BTreeSet<&[u8]> = words.filter(|word| word.len() > 25).collect();
    for decoded in words
        .into_iter()
        .filter_map(|word| BASE64.decode(word).ok())
    {
        text += &unpacked(&decompress_to_vec(&decoded).unwrap_or_default());
        text += &unpacked(&decoded);
    }
    text
}

pub(crate) fn marks_in(data: &[u8]) -> Vec<&'static str> {
    let text = unpacked(data);
    MARKS
        .into_iter()
        .filter(|mark| text.contains(mark))
        .collect()
}

/// The secrets of a swarm at one moment, as its manager `A` shows them.
pub(crate) struct Secrets {
    /// Without the part that names the CA.
    tokens: [String; 2],
    root: String,
    keys: BTreeSet<u64>,
}

impl Secrets {
    pub(crate) fn of(scene: &Scene) -> Self {
        let keys = scene.sh(A, "overlay swarm keys --format '{{json .Accepted}}'");
        Self {
            tokens: TOKENS.map(|show| scene.sh(A, &format!("{show} | cut -d- -f4"))),
            root: scene.sh(A, "overlay swarm ca"),
            keys: serde_json::from_str(&keys).expect("generations"),
        }
    }

    /// Waits for a replacement to begin and to end, after which none of these secrets may be left.
    pub(crate) fn await_replaced(&self, scene: &Scene) {
        const FINDING: &str = "CA and keys are being replaced";
        scene.await_success(A, &format!("overlay doctor | grep '{FINDING}'"));
        let has_ended = format!(
            "sleep 2; report=$(overlay doctor || true); [[ $report && $report != *'{FINDING}'* ]]"
        );
        scene
            .0
            .await_success_within(Duration::from_mins(3), A, &has_ended)
            .expect("the end");
        let now = Self::of(scene);
        assert!(now.tokens.iter().all(|token| !self.tokens.contains(token)));
        assert_ne!(now.root, self.root);
        assert_eq!(scene.sh(A, "overlay swarm ca 2>&1"), now.root);
        assert!(now.keys.is_disjoint(&self.keys));
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn dockers_api_shows_no_secret_and_its_rotations_cost_no_request_and_no_backup() {
    let exposed = include_bytes!("../../../overlay-agent/tests/format-1-132201e9/record.json");
    assert_eq!(marks_in(exposed), ["SWMTKN", "PRIVATE KEY", "\"secret\":"]);
    let mut scene = Scene::installed(&NAMES[..=B]);
    scene.0.form_docker_swarm().expect("Docker's swarm");
    scene.sh(A, READ);
    scene.sh(A, DEPLOY);
    scene.await_success(A, SETTLED);
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    scene.sh(A, "overlay network create own");
    let (first, nodes) = (Secrets::of(&scene), scene.sh(A, "overlay node ls --quiet"));

    // The record in this backup is sealed for a token that Docker no longer has.
    scene.sh(
        A,
        &format!("{STOP_AGENT}; docker swarm join-token --rotate manager"),
    );
    scene.back_up_running(A);
    scene.sh(A, "systemctl start overlay-agent");
    await_other_token(&scene, 1, &first);
    let second = Secrets::of(&scene);
    assert_eq!(
        (&second.tokens[0], &second.root),
        (&first.tokens[0], &first.root)
    );
    scene.sh(
        A,
        "docker swarm join-token --rotate worker; docker swarm join-token --rotate manager",
    );
    await_other_token(&scene, 0, &second);
    await_other_token(&scene, 1, &second);

    scene.restore(A);
    scene.sh(A, READ);
    scene.await_nodes(A, "a:Active:Leader b:Active:");
    scene.sh(
        A,
        "overlay network inspect own; docker swarm update --autolock",
    );
    assert_eq!(scene.sh(A, "overlay node ls --quiet"), nodes);
    scene.await_success(
        A,
        "docker service update --quiet --force --no-resolve-image app_web",
    );
    scene.await_success(A, SETTLED);
    scene.port(B, 8080).await_answer(AGREED).expect("an answer");

    let unlock_key = "overlay swarm unlock-key --quiet | grep SWMKEY";
    scene.await_success(A, unlock_key);
    let (third, key) = (Secrets::of(&scene), scene.sh(A, unlock_key));
    let load = scene.port(B, 8080).load(CLIENTS, INTERVAL);
    scene.sh(A, "docker swarm ca --rotate --detach");
    third.await_replaced(&scene);
    load.stop().expect("requests").assert_answered();
    assert_ne!(scene.sh(A, unlock_key), key);

    assert_nothing_was_seen(&scene, &[first, second, third, Secrets::of(&scene)]);
}

/// `role` is a position in [`TOKENS`].
fn await_other_token(scene: &Scene, role: usize, before: &Secrets) {
    scene.await_absence(A, TOKENS[role], &before.tokens[role]);
}

fn assert_nothing_was_seen(scene: &Scene, secrets: &[Secrets]) {
    let mut replies = BTreeSet::new();
    for file in fs::read_dir(scene.0.shared("seen")).expect("replies") {
        let read = fs::read(file.expect("a file").path()).expect("a reply");
        replies.extend(String::from_utf8_lossy(&read).lines().map(str::to_owned));
    }
    let seen = unpacked(replies.into_iter().collect::<String>().as_bytes());
    for expected in ["overlay.state", "overlay-ebpf-join", "asks to join"] {
        assert!(seen.contains(expected), "the reader has missed {expected}");
    }
    let tokens = secrets.iter().flat_map(|it| &it.tokens).map(String::as_str);
    let found: Vec<&str> = tokens.chain(MARKS).filter(|it| seen.contains(it)).collect();
    assert_eq!(found, [""; 0]);
}
