//! What users do wrong: Docker says what to do instead.

use crate::scene::{A, B, Scene};

fn assert_says(refusal: &str, parts: &[&str]) {
    for part in parts {
        assert!(refusal.contains(part), "no `{part}` in: {refusal}");
    }
}

pub(crate) fn both_drivers_belong_together(scene: &Scene) {
    let create = "docker network create --subnet 10.9.1.0/24";

    let refusal = scene.refusal(A, &format!("{create} --driver overlay-ebpf red"));
    assert_says(&refusal, &["--ipam-driver overlay-ebpf"]);

    let run = "docker run --network red box:1 true";
    let refusal = scene.refusal(
        A,
        &format!("{create} --ipam-driver overlay-ebpf red && {run}"),
    );
    assert_says(&refusal, &["--driver overlay-ebpf"]);
}

pub(crate) fn an_address_that_is_taken_is_refused(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.1.0/24");
    let options = "--network blue --ip 10.9.1.77";
    let _first = scene.run(A, "first", options);

    for place in [A, B] {
        let refusal = scene.refusal(place, &format!("docker run {options} box:1 true"));
        assert_says(&refusal, &["10.9.1.77", "choose another address"]);
    }
}

pub(crate) fn a_subnet_of_the_host_is_refused(scene: &Scene) {
    let drivers = "--driver overlay-ebpf --ipam-driver overlay-ebpf";
    let create = format!("docker network create {drivers} --subnet 192.0.2.0/25 red");
    let refusal = scene.refusal(
        A,
        &format!("{create} && docker run --network red box:1 true"),
    );

    assert_says(&refusal, &["192.0.2.0/25", "192.0.2.0/24", "--subnet"]);
}

pub(crate) fn a_port_that_is_taken_is_refused(scene: &Scene) {
    scene.network("blue", "");
    let options = "--network blue --publish 8080:80";
    let _first = scene.run(A, "first", options);

    let refusal = scene.refusal(A, &format!("docker run {options} box:1 true"));
    assert_says(&refusal, &["8080", "publish a different port"]);
}
