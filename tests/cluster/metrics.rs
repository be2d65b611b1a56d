//! Metrics of busy agents, as Prometheus gets them.

use std::time::Duration;

use overlay_tests::{
    Host, Service, Swarm, Wiring, interrupt, promtool,
    service::await_service,
    swarm::{AGREED, await_reply},
    traffic::ping,
    words,
};

pub(crate) const LISTEN: &str = "metrics: {listen: 127.0.0.1:9469}\n";

/// Longer than an agent waits before it tries again to listen.
const RETRIED: Duration = Duration::from_secs(20);

const ALERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/alerts.yaml");

fn swarm(names: &[&str]) -> Swarm {
    Swarm::with(Wiring::default(), names, names.len(), LISTEN).expect("a swarm")
}

/// A page of metrics that promtool accepts.
pub(crate) fn page(host: &Host) -> String {
    let request = words("--fail --silent --show-error http://127.0.0.1:9469/metrics");
    let page = host.namespace().exec("curl", &request).expect("a page");
    promtool::check_metrics(&page).expect("metrics in Prometheus' format");
    page
}

/// The value of a time series.
pub(crate) fn value(page: &str, series: &str) -> u64 {
    let found = page.lines().find_map(|line| {
        let value = line.strip_prefix(series)?.strip_prefix(' ')?;
        value.parse().ok()
    });
    found.unwrap_or_else(|| panic!("no {series} in {page}"))
}

#[test]
fn metrics_count_what_passes_two_busy_hosts() {
    let swarm = swarm(&["a", "b"]);
    swarm
        .network("blue", &["--subnet", "10.9.0.0/24"])
        .expect("a network");
    let (client, _) = swarm.guest(0, "blue", "client").expect("a container");
    let (_near, near) = swarm.guest(0, "blue", "near").expect("a container");
    let (_far, far) = swarm.guest(1, "blue", "far").expect("a container");
    let far = far.need_v4().expect("an address").into();
    await_reply(&client, far, AGREED).expect("a reply");
    let mut web = Service::create(&swarm, "web", &["--network", "blue"]).expect("a service");
    web.start_tasks(&[0, 1]).expect("tasks");
    let target = web.asked_by(&client, 0, "blue").expect("a VIP");
    await_service(&target).expect("an answer");
    let before = page(&swarm[0]);

    let namespace = client.namespace();
    let near = near.need_v4().expect("an address").into();
    assert!(ping(namespace, near, 3).expect("pings").is_complete());
    assert!(ping(namespace, far, 3).expect("pings").is_complete());
    let nobody = "10.9.0.100".parse().expect("an address");
    assert!(!ping(namespace, nobody, 1).expect("a ping").is_complete());
    target.request_many(20).expect("requests").assert_answered();
    overlay_tests::names::query(namespace, "web", false).expect("a reply");

    let [manager, worker] = [0, 1].map(|place| page(&swarm[place]));
    let gained = |series: &str| value(&manager, series) - value(&before, series);
    assert!(gained("overlay_packets_total{path=\"local\"}") >= 6);
    assert!(gained("overlay_bytes_total{path=\"encapsulated\"}") >= 3 * 98);
    assert!(gained("overlay_dropped_packets_total{reason=\"no-neighbour\"}") >= 1);
    assert!(gained("overlay_packets_total{path=\"balanced\"}") >= 20);
    assert_eq!(gained("overlay_socket_redirects_total{call=\"named\"}"), 1);
    assert!(gained("overlay_gossip_datagrams_total{direction=\"sent\"}") > 0);
    assert!(manager.contains("\nprocess_cpu_seconds_total "));
    for (page, series, expected) in [
        (&manager, "overlay_endpoints{network=\"blue\"}", 3),
        (
            &manager,
            "overlay_tasks{service=\"web\",state=\"running\"}",
            1,
        ),
        (&manager, "overlay_consensus_is_leader", 1),
        (&manager, "overlay_consensus_has_leader", 1),
        (&manager, "overlay_consensus_voters", 1),
        (&manager, "overlay_nodes{state=\"ready\"}", 2),
        (&worker, "overlay_gossip_members{state=\"alive\"}", 1),
        (&worker, "overlay_endpoints{network=\"blue\"}", 2),
        (
            &worker,
            "overlay_table_max_entries{table=\"flows\"}",
            524_288,
        ),
    ] {
        assert_eq!(value(page, series), expected, "{series}");
    }
    assert!(!worker.contains("overlay_consensus"), "{worker}");
    let limits = manager.matches("\noverlay_table_max_entries{").count();
    assert_eq!(limits, 11, "one for each key of datapath.limits");
}

#[test]
fn the_checks_of_doctor_run_by_themselves_and_an_alert_follows_them() {
    const FAILURES: &str = "overlay_doctor_checks{check=\"firewall\",verdict=\"fail\"} 0\n";
    let settings = format!("{LISTEN}audit_interval: 500ms\n");
    let swarm = Swarm::with(Wiring::default(), &["a"], 1, &settings).expect("a swarm");
    let nft = |command| swarm[0].namespace().exec("nft", &[command]).expect("rules");
    let await_failure = |is_expected: bool| {
        let mut last = String::new();
        interrupt::eventually(AGREED, "the checks run", || {
            last = page(&swarm[0]);
            last.contains("check=\"firewall\"") && last.contains(FAILURES) != is_expected
        });
        promtool::firing(ALERTS.as_ref(), &[Some(last)]).expect("alerts")
    };
    assert_eq!(await_failure(false), [""; 0]);

    nft("table inet own { chain f { type filter hook forward priority 0; policy drop; }; }");

    assert_eq!(await_failure(true), ["OverlayCheckFailed"]);
    nft("delete table inet own");
    await_failure(false);
}

#[test]
fn the_documented_alerts_are_valid() {
    promtool::check_rules(ALERTS.as_ref()).expect("valid alerts");
}

#[test]
fn an_agent_whose_metrics_port_is_taken_works_and_names_it() {
    let mut swarm = swarm(&["a"]);
    let host = swarm.host_mut(0);
    host.stop_agent().expect("a stopped agent");
    let taken = host.namespace().listen("127.0.0.1:9469").expect("a port");

    host.start_agent().expect("an agent");
    let doctor = || {
        let checks = host.overlay_json(&["doctor"]);
        checks.map_or_else(|error| error.to_string(), |checks| checks.to_string())
    };

    let named = interrupt::wait_until(AGREED, || doctor().contains("127.0.0.1:9469 is in use"));
    assert!(named.expect("no interruption"), "{}", doctor());
    drop(taken);
    let served = interrupt::wait_until(RETRIED, || {
        doctor().contains("http://127.0.0.1:9469/metrics")
    });
    assert!(served.expect("no interruption"), "{}", doctor());
    assert_eq!(value(&page(host), "overlay_nodes{state=\"ready\"}"), 1);
}
