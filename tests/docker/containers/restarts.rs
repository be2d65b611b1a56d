//! Containers that end and start again.

use crate::scene::{A, B, Scene};

pub(crate) fn a_container_is_found_again_after_each_restart(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue --network-alias www");
    let shop = scene.run(B, "shop", "--network blue");

    for restart in [
        "docker restart web",
        "docker stop web; docker start web",
        "docker kill web; docker start web",
    ] {
        scene.sh(A, restart);
        shop.finds("www", &web);
        web.reaches(&shop);
    }
}

pub(crate) fn a_container_that_restarts_keeps_its_address(scene: &Scene) {
    scene.network("blue", "");
    let _lower = scene.run(A, "lower", "--network blue");
    let web = scene.run(A, "web", "--network blue");
    let before = web.address("blue");
    scene.sh(A, "docker rm --force lower");

    for restart in ["docker restart web", "docker stop web; docker start web"] {
        scene.sh(A, restart);
        assert_eq!(web.address("blue"), before, "after {restart}");
    }
}

pub(crate) fn the_fixed_address_of_a_stopped_container_is_not_the_next_one(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.1.0/24");
    let db = scene.run(A, "db", "--network blue --ip 10.9.1.77");
    scene.sh(A, "docker stop db");

    let _other = scene.run(A, "other", "--network blue");

    scene.sh(A, "docker start db");
    assert_eq!(db.address("blue"), "10.9.1.77");
}

pub(crate) fn a_fixed_address_returns_before_its_manager(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.1.0/24");
    let db = scene.run(B, "db", "--network blue --ip 10.9.1.77");
    scene.sh(B, "docker stop db");
    // Shows that the address is back with the managers.
    let borrow = "docker run --rm --network blue --ip 10.9.1.77 box:1 true";
    scene.await_success(A, borrow);
    let web = scene.run(A, "web", "--network blue");
    scene.sh(A, "systemctl stop overlay-docker.socket overlay-agent");

    let started = scene.sh(B, "docker start db 2>&1 || true");
    let other = scene.sh(
        B,
        "docker run --network blue --ip 10.9.1.78 box:1 true 2>&1 || true",
    );
    scene.sh(A, "systemctl start overlay-agent");

    assert_eq!(started, "db");
    assert!(other.contains("manager"), "{other}");
    web.finds("10.9.1.77", &db);
    db.reaches(&web);
}

pub(crate) fn a_container_that_dies_comes_back(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue --restart always");
    let shop = scene.run(B, "shop", "--network blue");
    let process = "docker inspect --format {{.State.Pid}} web";
    let first = scene.sh(A, process);

    scene.sh(A, &format!("kill -KILL {first}"));

    let another = format!("pid=$({process}); test $pid != 0 -a $pid != {first}");
    scene.await_success(A, &another);
    shop.reaches(&web);
    web.reaches(&shop);
}

pub(crate) fn a_container_that_ends_leaves_its_address(scene: &Scene) {
    scene.network("blue", "--subnet 10.9.9.0/24");
    for _ in 0..3 {
        scene.sh(
            B,
            "docker run --rm --network blue --ip 10.9.9.77 box:1 true",
        );
    }
}
