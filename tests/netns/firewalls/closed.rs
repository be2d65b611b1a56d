//! What an administrator has closed stays closed.

use super::*;

impl Scene {
    fn sh(&self, script: &str) -> String {
        let printed = self
            .host
            .namespace()
            .exec("sh", &["-ec", script])
            .expect(script);
        self.host.overlay(&["audit"]).expect("an audit");
        printed
    }

    fn serves_client(&self) -> bool {
        let _listener = self.web.namespace().listen("[::]:80").expect("a server");
        let port = SocketAddr::from((both(&self.own)[0], 8080));
        self.outside.namespace.connect(port, TIMEOUT).is_ok()
    }

    /// The commands in the remedies of the failed checks.
    fn advice(&self) -> Vec<String> {
        let said = self.host.output(&["doctor"]).expect("a diagnosis");
        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        let failures = said.split("✗ firewall").skip(1);
        let commands = failures.filter_map(|it| it.split_once("run `")?.1.split('`').next());
        commands.map(str::to_owned).collect()
    }
}

#[test]
fn a_closed_chain_gets_no_rule_and_the_doctor_prints_those_that_open_it() {
    let scene = Scene::new().expect("a scene");
    let own = |end| {
        format!(
            "nft 'table inet own {{ chain f {{ type filter hook forward priority 0; {end}; }}; }}'"
        )
    };
    for closing in [
        &own("policy drop"),
        &own("iifname docker0 accept; counter reject"),
        // Docker with `"iptables": false`.
        "ip link add docker0 type bridge; iptables-nft -P FORWARD DROP; ip6tables-nft -A FORWARD -j DROP",
    ] {
        scene.sh(closing);
        assert!(!scene.serves_client(), "{closing}");
        scene.host.overlay(&["doctor"]).expect_err("a failure");

        scene.sh(&scene.advice().join("\n"));

        scene.check().expect(closing);
        scene.remove_rules().expect("removed");
    }
}

#[test]
fn a_list_of_allowed_clients_holds_and_is_no_failure() {
    let scene = Scene::new().expect("a scene");

    scene.sh(
        "nft 'table inet own { chain f { type filter hook forward priority 0; policy drop; \
         ct state established,related accept; iifname != eth0 accept; ip saddr 198.51.100.9 accept; }; }'",
    );

    assert!(!scene.serves_client());
    assert_eq!(scene.advice(), [""; 0]);
    scene.sh(&format!(
        "nft add rule inet own f ip saddr {} accept",
        both(&scene.outside)[0]
    ));
    assert!(scene.serves_client());
}

#[test]
fn what_is_closed_on_purpose_gets_no_rule_to_paste() {
    let scene = Scene::new().expect("a scene");
    for (rules, finding) in [
        (
            "iifname ovgw accept; udp dport 80 accept",
            "no client reaches these published ports (8080/tcp)",
        ),
        (
            "oifname ovgw accept; tcp dport 25 accept",
            "no outside access to HTTPS servers",
        ),
        (
            "iifname ovgw accept; meta l4proto . th dport { udp . 80 } accept",
            "cannot tell what `meta l4proto . th",
        ),
    ] {
        scene.sh(&format!(
            "nft 'table inet own {{ chain f {{ type filter hook forward priority 0; policy drop; \
             ct state established,related accept; {rules}; }}; }}'"
        ));

        let mut findings = scene.host.findings(&[]).expect("a diagnosis");

        findings.retain(|it| it.contains("firewall"));
        let [only] = &findings[..] else {
            panic!("{findings:#?}");
        };
        assert!(
            only.contains(finding) && only.contains("warn") && !only.contains("run `"),
            "{only}"
        );
        scene.remove_rules().expect("removed");
    }
}

#[test]
fn the_recipe_for_tracing_names_the_rule() {
    let scene = Scene::new().expect("a scene");
    scene.sh(
        "nft 'table inet own { set ports { type inet_service; flags interval; elements = { 1-9999 }; }; \
         chain f { type filter hook forward priority 0; oifname ovgw ct state new tcp dport @ports drop; }; }'",
    );
    let said = scene.host.output(&["doctor"]).expect("a diagnosis");
    let recipe = said
        .lines()
        .find(|line| line.contains("nft monitor trace"))
        .expect(&said);
    let [mark, watch, clean] = [1, 3, 5].map(|place| recipe.split('`').nth(place).expect(recipe));
    scene.sh(mark);

    let trace = thread::scope(|scope| {
        let watching = scope.spawn(|| {
            scene.sh(&format!(
                "timeout 60 {watch} | grep --max-count 1 'verdict drop'"
            ))
        });
        while !watching.is_finished() {
            assert!(!scene.serves_client());
        }
        watching.join().expect("a trace")
    });

    assert!(
        trace.contains("inet own f rule") && trace.contains("@ports"),
        "{trace}"
    );
    scene.sh(clean);
}

#[test]
fn bans_hold_before_docker_has_added_its_jump() {
    let scene = Scene::new().expect("a scene");
    let ban = format!("DOCKER-USER -s {} -j DROP", both(&scene.outside)[0]);

    scene.sh(&format!(
        "iptables -A FORWARD -j ACCEPT; iptables -N DOCKER-USER; iptables -A {ban}"
    ));

    assert!(!scene.serves_client());
    scene.sh(&format!("iptables -D {ban}"));
    assert!(scene.serves_client());
}

#[test]
fn a_saved_ruleset_loads_and_is_corrected() {
    let mut scene = Scene::new().expect("a scene");
    let gone = Container::new(&scene.session, "gone").expect("a container");
    gone.attach(&scene.host, BLUE, &["--publish", "8099:80"])
        .expect("attached");
    scene.sh(
        "iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER
        iptables -N DOCKER-ISOLATION-STAGE-2; iptables -N DOCKER-ISOLATION-STAGE-1
        iptables -A FORWARD -o docker0 -m conntrack --ctstate ESTABLISHED -j ACCEPT",
    );
    let saved = scene.sh("nft list ruleset");
    scene.host.overlay(&["detach", "gone"]).expect("detached");
    let rules = |scene: &Scene| {
        let listing = scene.sh("nft --stateless list ruleset");
        let mut lines: Vec<String> = listing.lines().map(str::to_owned).collect();
        lines.sort_unstable();
        lines
    };
    let wanted = rules(&scene);
    scene.host.stop_agent().expect("stopped");

    write(
        scene.host.namespace(),
        NFT,
        &format!("flush ruleset\n{saved}"),
    )
    .expect("loaded");
    scene.host.start_agent().expect("started");

    assert_eq!(rules(&scene), wanted);
    scene.check().expect("traffic");
    // iptables cannot list this chain any more.
    scene.sh("iptables -A FORWARD -j DOCKER-ISOLATION-STAGE-1");
    let forward = scene.sh("nft list chain ip filter FORWARD");
    assert!(
        forward.find("OVERLAY") > forward.find("STAGE-1"),
        "{forward}"
    );
}
