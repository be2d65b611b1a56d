//! Published ports: conflicts, and which service gets a connection.

use std::time::Duration;

use overlay_tests::{
    Service, eventually,
    service::{UdpTask, await_service, published, refusal},
    traffic::{RequestKind, Target},
    words,
};

use crate::services::scene::{BLUE, OUTSIDE, from_outside, three_hosts, web};

#[test]
fn a_port_in_use_is_refused_with_its_holder() {
    let swarm = three_hosts();
    let held = swarm[1]
        .namespace()
        .listen("0.0.0.0:8080")
        .expect("a free port");
    let run = [
        "run",
        "--network",
        BLUE,
        "-p",
        "8080:80",
        "--",
        "sleep",
        "60",
    ];

    let refused = refusal(&swarm[1], &run).expect("a refusal");

    assert!(refused.contains("8080"), "{refused}");
    let name = std::fs::read_to_string("/proc/self/comm").expect("a name");
    assert!(refused.contains(name.trim()), "{refused}");

    // The other hosts publish the service, and this one reports that it cannot.
    let _service = web(&swarm, &["--publish", "8080:80"], &[0]);
    let is_reported = || {
        let parts = [
            r#""name":"published ports""#,
            r#""verdict":"fail""#,
            name.trim(),
        ];
        let findings = swarm[1].findings(&[]).expect("a report");
        findings
            .iter()
            .any(|it| parts.iter().all(|part| it.contains(part)))
    };
    eventually(Duration::from_secs(10), "is reported", is_reported);
    drop(held);
}

#[test]
fn a_port_that_another_service_has_is_refused_with_its_name() {
    let swarm = three_hosts();
    let _service = web(&swarm, &["--publish", "8080:80"], &[0]);
    let create = |options: &[&str]| {
        let mut arguments = vec!["service", "create", "--name", "other", "--network", BLUE];
        arguments.extend(options);
        refusal(&swarm[0], &arguments).expect("a refusal")
    };

    let refused = create(&["--publish", "8080:81"]);

    assert!(
        refused.contains("8080") && refused.contains("web"),
        "{refused}"
    );
    for wrong in ["65536:80", "8080:0", "80:80/icmp", "80-81:80"] {
        let refused = create(&["--publish", wrong]);
        assert!(refused.contains(wrong), "{wrong}: {refused}");
    }
    swarm[0]
        .overlay(&words(&format!(
            "service create --name other --network {BLUE} --publish 8080:80/udp"
        )))
        .expect("another protocol is another port");
}

#[test]
fn a_port_that_nobody_chose_is_one_from_30000_on() {
    let swarm = three_hosts();
    let publish = ["80", "0:80/udp", "8000-8001:80-81"];
    let options: Vec<&str> = publish
        .iter()
        .flat_map(|port| ["--publish", *port])
        .collect();
    let service = web(&swarm, &options, &[2]);
    let ports = || swarm[0].overlay(&["service", "ls"]).expect("service ls");

    let listed = ports();
    for port in [
        "30000->80/tcp",
        "30000->80/udp",
        "8000->80/tcp",
        "8001->81/tcp",
    ] {
        assert!(listed.contains(port), "no {port} in {listed}");
    }
    for port in [30_000, 8000] {
        from_outside(&swarm, 0, port);
    }
    service.update(&["--publish-rm", "80"]).expect("an update");
    let listed = ports();
    assert!(!listed.contains("->80/tcp"), "{listed}");
    assert!(listed.contains("8001->81/tcp"), "{listed}");
}

#[test]
fn one_port_leads_to_one_service_by_tcp_and_to_another_by_udp() {
    let swarm = three_hosts();
    let _web = web(&swarm, &["--publish", "8080:80"], &[1]);
    let echo = Service::create(
        &swarm,
        "echo",
        &["--network", BLUE, "--publish", "8080:80/udp"],
    )
    .expect("service create");
    let _task = UdpTask::start(&swarm, 2, BLUE, echo.name(), "echo.1").expect("a task");
    let outside = swarm[OUTSIDE].namespace();

    for place in 0..3 {
        let to = published(&swarm[place], 8080);
        for (target, server) in [
            (Target::http(outside, to), "web.1"),
            (Target::udp(outside, to, RequestKind::Udp), "echo.1"),
        ] {
            await_service(&target).expect("an answer");
            let record = target.request_many(5).expect("requests");
            assert_eq!(record.answers().get(server), Some(&5), "{record:?}");
        }
    }
}

#[test]
fn a_port_of_mode_host_answers_where_its_tasks_are_alone() {
    let swarm = three_hosts();
    let publish = "published=8080,target=80,mode=host";
    let _service = web(&swarm, &["--publish", publish], &[1]);
    let outside = swarm[OUTSIDE].namespace();

    let there = Target::http(outside, published(&swarm[1], 8080));
    await_service(&there).expect("an answer");
    let elsewhere = Target::http(outside, published(&swarm[0], 8080));

    let record = elsewhere.request_many(5).expect("requests");
    assert_eq!(record.answers().len(), 0, "{record:?}");
}
