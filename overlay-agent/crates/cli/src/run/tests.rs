//! Commands in namespaces of their own, against an agent that attaches nothing. Needs root.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::LazyLock,
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill, raise},
    unistd,
};
use overlay_api::{
    Client,
    fake::{FakeAgent, Replies, endpoint},
    refusals,
    types::{AttachRequest, Detach, Drain, ListEndpoints, ListNetworks, TaskAttach},
};
use tempfile::TempDir;
use tokio::{runtime, sync::Mutex};

use super::{Run, run};
use crate::{attach_options::InterfaceSpec, failure::message};

/// Signals go to the whole process, so that only one command may wait for them.
static ALONE: LazyLock<Mutex<()>> = LazyLock::new(Mutex::default);

fn interface(network: &str) -> InterfaceSpec {
    InterfaceSpec {
        network: network.to_owned(),
        addresses: Vec::new(),
        mac: None,
        aliases: Vec::new(),
        ports: Vec::new(),
    }
}

fn shell(networks: &[&str], script: &str) -> Run {
    Run {
        interfaces: networks.iter().map(|network| interface(network)).collect(),
        service: None,
        aliases: Vec::new(),
        ports: Vec::new(),
        source_check: None,
        rules: overlay_model::policy::Rules::default(),
        name: Some("web".to_owned()),
        program: "sh".into(),
        arguments: vec!["-c".into(), script.into()],
    }
}

/// Runs it on a thread that ends with it, because the thread's namespaces are changed for good.
async fn on_a_thread(run_dir: &Path, command: Run) -> Result<ExitCode, String> {
    assert!(
        unistd::geteuid().is_root(),
        "these tests make namespaces: run them as root"
    );
    let run_dir = run_dir.to_owned();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    thread::spawn(move || {
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let client = Client::new(&run_dir);
        let ended = runtime.block_on(run(&client, command));
        sender.send(ended.map_err(|error| message(&error))).unwrap();
    });
    receiver.await.unwrap()
}

struct Scene {
    agent: FakeAgent,
    directory: TempDir,
}

impl Scene {
    /// The agent knows any network but `red`, and a signal comes while it attaches to `interrupted`. A task is taken away when the file `ready` is there.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [namespace, ready] = ["namespace", "ready"].map(|name| directory.path().join(name));
        let agent = Replies::none()
            .on(|_: ListNetworks| Ok(Vec::new()))
            .on(move |call: AttachRequest| {
                if call.network == "red" {
                    return Err(refusals::no_network("red"));
                }
                if call.network == "interrupted" {
                    raise(Signal::SIGTERM).unwrap();
                }
                let attached = fs::read_link(call.netns).unwrap();
                fs::write(&namespace, attached.to_str().unwrap()).unwrap();
                Ok(endpoint(&call.name))
            })
            .on(|call: TaskAttach| Ok(vec![endpoint(&call.name)]))
            .on(move |_: ListEndpoints| {
                let is_there = !ready.exists();
                Ok(is_there.then(|| endpoint("web")).into_iter().collect())
            })
            .on(|_: Drain| Ok(Vec::new()))
            .on(|_: Detach| Ok(Vec::new()))
            .start();
        Self { agent, directory }
    }

    /// A path for a command's output.
    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    async fn run(&self, command: Run) -> Result<ExitCode, String> {
        on_a_thread(self.agent.run_dir(), command).await
    }

    /// The endpoint was taken away last. Returns what was asked before.
    fn assert_nothing_is_left(&self) -> Vec<String> {
        let mut asked = self.agent.asked();
        let detach = format!("DELETE /endpoints/{}", endpoint("web").id);
        assert_eq!(asked.pop(), Some(detach));
        let left: Vec<_> = fs::read_dir(self.agent.run_dir()).unwrap().collect();
        let left: Vec<_> = left
            .into_iter()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(left.len(), 2, "besides lock and socket: {left:?}");
        asked
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_has_its_own_namespaces_and_files() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    let host = ["/etc/hosts", "/etc/resolv.conf"].map(|path| fs::read_to_string(path).unwrap());
    let out = scene.directory.path().display();
    let script = format!(
        "cat /etc/hosts >{out}/hosts; cat /etc/resolv.conf >{out}/resolv; echo local >>/etc/hosts; \
         readlink /proc/self/ns/net /proc/self/ns/mnt >{out}/namespaces; cat /proc/net/dev >{out}/dev; \
         exit 7"
    );

    let code = scene.run(shell(&["blue"], &script)).await.unwrap();

    assert_eq!(code, ExitCode::from(7));
    assert_eq!(scene.read("hosts"), format!("10.1.0.2\tweb\n{}", host[0]));
    assert_eq!(scene.read("resolv"), host[1]);
    let after = ["/etc/hosts", "/etc/resolv.conf"].map(|path| fs::read_to_string(path).unwrap());
    assert_eq!(after, host);
    let own = |kind: &str| fs::read_link(format!("/proc/self/ns/{kind}")).unwrap();
    for kind in ["net", "mnt"] {
        assert!(
            !scene
                .read("namespaces")
                .contains(own(kind).to_str().unwrap())
        );
    }
    let devices = scene.read("dev");
    let names: Vec<&str> = devices
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(n, _)| n.trim())
        .collect();
    assert_eq!(names, ["lo"]);
    scene.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_agent_is_given_the_commands_namespace() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    let said = scene.path("said");
    let script = format!("readlink /proc/self/ns/net >{}", said.display());

    let code = scene.run(shell(&["blue"], &script)).await;

    assert_eq!(code, Ok(ExitCode::SUCCESS));
    assert_eq!(scene.read("said").trim(), scene.read("namespace"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn signals_reach_the_command() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    let ready = scene.path("ready");
    let script = format!(
        "trap 'exit 42' USR1; touch {}; while :; do sleep 0.02; done",
        ready.display()
    );

    let running = scene.run(shell(&["blue"], &script));
    let signalling = async {
        while !ready.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        kill(unistd::getpid(), Signal::SIGUSR1).unwrap();
    };
    let (code, ()) = tokio::join!(running, signalling);

    assert_eq!(code, Ok(ExitCode::from(42)));
    scene.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_signal_during_the_attachment_keeps_the_command_from_starting() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    let script = format!("touch {}", scene.path("ran").display());

    let code = scene.run(shell(&["interrupted"], &script)).await;

    assert_eq!(code, Ok(ExitCode::from(128 + 15)));
    assert!(!scene.path("ran").exists());
    scene.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_ends_with_its_service() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    let script = format!(
        "trap 'exit 43' TERM; touch {}; while :; do sleep 0.02; done",
        scene.path("ready").display()
    );
    let task = Run {
        service: Some("web".to_owned()),
        ..shell(&[], &script)
    };

    let code = scene.run(task).await;

    assert_eq!(code, Ok(ExitCode::from(43)));
    let asked = scene.assert_nothing_is_left();
    let inode = endpoint("web").namespace.inode;
    let drain = format!("POST /endpoints/web/drain?inode={inode}");
    assert_eq!(asked.last(), Some(&drain));
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_killed_command_leaves_nothing() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();

    let code = scene.run(shell(&["blue"], "kill -KILL $$")).await;

    assert_eq!(code, Ok(ExitCode::from(137)));
    scene.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_that_cannot_be_run_leaves_nothing() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    for (program, code) in [("/no/such/command", 127), ("/etc/passwd", 126)] {
        let mut command = shell(&["blue"], "");
        command.program = program.into();

        assert_eq!(
            scene.run(command).await,
            Ok(ExitCode::from(code)),
            "{program}"
        );
        scene.assert_nothing_is_left();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_network_that_fails_takes_the_others_along() {
    let _alone = ALONE.lock().await;
    let scene = Scene::new();
    let script = format!("touch {}", scene.path("ran").display());

    let error = scene
        .run(shell(&["blue", "red"], &script))
        .await
        .unwrap_err();

    assert_eq!(
        error,
        "network red not found\n  → run `overlay network ls` to list networks"
    );
    assert!(!scene.path("ran").exists());
    scene.assert_nothing_is_left();
}

#[tokio::test]
#[ignore = "needs root"]
async fn without_an_agent_nothing_is_done() {
    let _alone = ALONE.lock().await;
    let directory = tempfile::tempdir().unwrap();
    let ran = directory.path().join("ran");

    let script = format!("touch {}", ran.display());
    let error = on_a_thread(directory.path(), shell(&["blue"], &script))
        .await
        .unwrap_err();

    assert!(
        error.starts_with("could not connect to the agent at "),
        "{error}"
    );
    assert!(!ran.exists());
}

#[test]
fn made_up_names_are_short_and_differ() {
    let names = [(); 2].map(|()| super::random_name().unwrap());

    assert_ne!(names[0], names[1]);
    for name in names {
        let digits = name.strip_prefix("run-").unwrap();
        assert!(
            digits.len() == 6 && digits.chars().all(|c| c.is_ascii_hexdigit()),
            "{name}"
        );
    }
}
