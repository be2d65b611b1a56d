//! The host's tools at a container's interface.

use overlay_tests::traffic::{Capture, ping};

use super::{Member, eventually, finding, swarm};

#[test]
fn a_capture_at_the_host_end_shows_both_directions() {
    let swarm = swarm(&["a", "b"], &[]);
    let watched = Member::new(&swarm, 0, "watched", &[]);
    let device = swarm[0].host_end().expect("a host end");
    let others =
        [(0, "near"), (1, "far")].map(|(place, name)| Member::new(&swarm, place, name, &[]));

    for other in &others {
        other.await_reply(watched.v4());
        let directory = swarm.session().directory();
        // A busy agent may miss the first packets of a capture.
        eventually("requests and replies", || {
            let capture = Capture::start(swarm[0].namespace(), &device, "icmp", 100, directory)
                .expect("a capture");
            assert!(
                ping(other.namespace(), watched.v4(), 5)
                    .expect("ping")
                    .is_complete()
            );
            capture.stop().expect("packets").len() == 10
        });
    }
}

#[test]
fn doctor_names_a_qdisc_that_packets_bypass() {
    let swarm = swarm(&["a"], &[]);
    let _shaped = Member::new(&swarm, 0, "shaped", &[]);
    let device = swarm[0].host_end().expect("a host end");
    assert_eq!(finding(&swarm, "traffic control"), "");

    let qdisc = ["qdisc", "add", "dev", &device, "root", "pfifo"];
    swarm[0].namespace().exec("tc", &qdisc).expect("a qdisc");

    let finding = finding(&swarm, "traffic control");
    assert!(
        finding.contains(&format!("the pfifo qdisc of {device}")),
        "{finding}"
    );
}
