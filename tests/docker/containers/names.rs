//! Names of containers, which Docker's own resolver asks the agent for.

use overlay_tests::names::KILL_SWITCH;

use crate::scene::{A, B, Scene};

pub(crate) fn containers_of_two_hosts_reach_each_other_by_name(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue");
    let shop = scene.run(B, "shop", "--network blue");

    web.reaches(&shop);
    shop.reaches(&web);
}

pub(crate) fn a_container_has_aliases_and_a_short_id(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(
        A,
        "web",
        "--network blue --network-alias www --network-alias pages",
    );
    let shop = scene.run(B, "shop", "--network blue");

    for name in ["www", "pages", &web.id, "web.blue"] {
        shop.finds(name, &web);
    }
}

pub(crate) fn an_address_leads_back_to_the_name(scene: &Scene) {
    scene.network("blue", "");
    let web = scene.run(A, "web", "--network blue");
    let shop = scene.run(B, "shop", "--network blue");
    shop.reaches(&web);

    let address = web.address("blue");
    let found = shop.sh(&format!("dig +short -x {address}"));

    assert_eq!(found, "web.blue.");
}

/// From the first query on, as on a network of Docker's own.
pub(crate) fn names_resolve_behind_a_containers_own_firewall(scene: &Scene) {
    scene.network("blue", "");
    scene.sh(A, "docker network create plain");

    for network in ["plain", "blue"] {
        let options = format!("--network {network}");
        let web = scene.run(A, &format!("web-{network}"), &options);
        let shop = scene.run(A, &format!("shop-{network}"), &options);
        web.reaches(&web);
        let process = format!(
            "$(docker inspect --format '{{{{.State.Pid}}}}' {})",
            shop.name
        );
        scene.sh(
            A,
            &format!("nsenter --net --target {process} nft '{KILL_SWITCH}'"),
        );

        for protocol in ["+notcp", "+tcp"] {
            let found = shop.sh(&format!("dig +short +tries=1 {protocol} {}", web.name));
            assert_eq!(found, web.address(network), "{network} {protocol}");
        }
    }
}

/// Docker's resolver starts with the first user-defined network, and takes any ephemeral port.
pub(crate) fn names_resolve_if_dockers_resolver_has_drawn_the_agents_port(scene: &Scene) {
    scene.network("blue", "");
    scene.sh(A, "docker network create plain");
    let web = scene.run(A, "web", "--network plain");
    let far = scene.run(B, "far", "--network blue");

    for (name, connect) in [
        ("connected", "docker network connect blue connected"),
        (
            "attached",
            "overlay attach --network blue --name attached --netns $namespace",
        ),
    ] {
        let shop = scene.run(A, name, "--network bridge");
        scene.sh(A, &format!(
                "namespace=$(docker inspect --format '{{{{.NetworkSettings.SandboxKey}}}}' {name})
                ports() {{ echo $@ | nsenter --net=$namespace tee /proc/sys/net/ipv4/ip_local_port_range; }}
                ports 47053 47053; docker network connect plain {name}; ports 32768 60999
                nsenter --net=$namespace ss -Huln | grep 127.0.0.11:47053
                {connect}"
        ));

        shop.reaches(&far);
        for protocol in ["+notcp", "+tcp"] {
            for (other, network) in [(&far, "blue"), (&web, "plain")] {
                let found = shop.sh(&format!("dig +short +tries=1 {protocol} {}", other.name));
                assert_eq!(found, other.address(network), "{name} {protocol}");
            }
        }
    }
    scene.sh(A, "overlay detach attached");
}

/// The bridge `black` is the control for `blue`.
pub(crate) fn bridges_and_our_networks_are_searched_in_one_order(scene: &Scene) {
    scene.network("blue", "");
    for network in ["app", "black", "web"] {
        scene.sh(A, &format!("docker network create {network}"));
    }
    let db = |place, network: &str| {
        let options = format!("--network {network} --network-alias db");
        scene.run(place, &format!("db-{network}"), &options)
    };
    let help = scene.sh(A, "docker network connect --help");
    overlay_tests::require(help.contains("gw-priority"), "Docker 28 or later");
    let (app, black, blue, web) = (db(A, "app"), db(A, "black"), db(B, "blue"), db(A, "web"));
    scene.run(A, "first", "--network blue").reaches(&blue);

    for (name, middle) in [("blue", &blue), ("black", &black)] {
        for (other, expected) in [
            ("app", app.address("app")),
            ("web", middle.address(name)),
            ("name=web,gw-priority=1", web.address("web")),
        ] {
            let ask =
                format!("docker run --rm --network {name} --network {other} box:1 dig +short db");
            assert_eq!(scene.sh(A, &ask), expected, "{name} and {other}");
        }
    }
}

pub(crate) fn all_names_resolve_while_the_agent_is_down(scene: &Scene) {
    scene.network("blue", "");
    scene.sh(A, "docker network create plain");
    let web = scene.run(A, "web", "--network plain");
    let shop = scene.run(A, "shop", "--network blue --network plain");
    let far = scene.run(B, "far", "--network blue");
    shop.reaches(&far);
    let ask = "dig +short +tries=1 web; dig +short +tries=1 +tcp web";
    let expected = format!("{0}\n{0}", web.address("plain"));

    scene.sh(A, "systemctl stop overlay-agent");
    assert_eq!(shop.sh(ask), expected);
    shop.finds("far", &far);

    // systemd starts this agent again and again.
    scene.sh(A, "systemctl start overlay-agent");
    shop.finds("far", &far);
    scene.sh(
        A,
        "echo nonsense >>/etc/overlay/agent.yaml; systemctl kill --signal KILL --kill-whom main overlay-agent",
    );
    shop.finds("far", &far);
    assert_eq!(shop.sh(ask), expected);

    scene.sh(
        A,
        "sed -i /nonsense/d /etc/overlay/agent.yaml; systemctl restart overlay-agent",
    );
    shop.finds("far", &far);
}

pub(crate) fn a_name_that_could_not_be_saved_is_reported_and_retried(scene: &Scene) {
    scene.network("blue", "");
    let (web, client) = (
        scene.run(A, "web", "--network blue"),
        scene.run(B, "client", "--network blue"),
    );
    client.finds("web", &web);
    let obstacle = "/var/lib/overlay/endpoints/$(docker inspect --format '{{.NetworkSettings.Networks.blue.EndpointID}}' shop).new";

    scene.sh(
        A,
        &format!(
            "mkdir {}; docker rename web shop",
            obstacle.replace("shop", "web")
        ),
    );

    scene.await_success(
        A,
        "overlay doctor | grep 'container shop: could not give it its names'",
    );
    scene.sh(A, &format!("rmdir {obstacle}"));
    scene.await_no_finding(A, "its names");
    client.await_success("getent hosts shop");
}
