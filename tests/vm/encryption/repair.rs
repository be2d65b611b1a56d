//! Changes that other programs make to the kernel's xfrm.

use std::{fs, os::unix::fs::MetadataExt as _};

use overlay_tests::{Host, eventually};

use super::{AGREED, Scene, encryption, states};

fn xfrm(host: &Host, line: &str) {
    let line = format!("xfrm {line}");
    host.namespace().ip(&[line]).expect("done");
}

pub(super) fn what_was_flushed_is_back_by_itself_and_nothing_leaves_readable_meanwhile(
    scene: &Scene,
) {
    let captures = [0, 1].map(|place| scene.catch_sent(place, "udp port 4789"));
    let floods = scene.flood();

    for (place, flush) in [
        (0, "state flush"),
        (1, "state flush"),
        (0, "policy flush"),
        (1, "policy flush"),
    ] {
        let host = &scene.swarm[place];
        let repaired = || encryption(host)["repaired_total"].as_u64();
        let before = repaired();
        xfrm(host, flush);
        eventually(AGREED, format!("{flush} on {place}"), || {
            repaired() > before
        });
        scene.await_settled();
        scene.await_replies();
    }

    drop(floods);
    scene.exchange_messages();
    let readable = captures
        .map(|capture| capture.packets().expect("packets"))
        .concat();
    assert!(readable.is_empty(), "{readable:02x?}");
}

pub(super) fn others_states_stay_when_ours_are_taken_away(scene: &mut Scene) {
    let foreign = "state add src 192.0.2.77 dst 192.0.2.78 proto esp spi 0x777 reqid 7 mode transport \
                   aead rfc4106(gcm(aes)) 0x0102030405060708091011121314151617181920 128";
    xfrm(&scene.swarm[1], foreign);
    let kept = scene.swarm[1].data_dir().join("swarm/encryption.json");
    let mode = fs::metadata(kept).expect("a file").mode();
    assert_eq!(mode & 0o777, 0o600);

    scene.swarm.host_mut(1).stop_agent().expect("stopped");
    let removed = scene.swarm[1].uninstall().expect("uninstalled");

    assert!(removed.contains("xfrm entries"), "{removed}");
    assert_eq!(states(&scene.swarm[1]), ["0x00000777"]);
    let policies = scene.swarm[1].namespace().exec("ip", &["xfrm", "policy"]);
    assert_eq!(policies.expect("policies").trim(), "");
}
