//! Stacks in the shapes that people use.

use crate::stack::{
    Container,
    Key::{
        Alias, AnyHostPort, AnyPort, Awaits, Dns, DnsSearch, Dnsrr, ExtraHost, Global, GlobalJob,
        Healthcheck, HostPort, Hostname, Job, On, Port, Range, Replicas, Revised, StartFirst,
    },
    Name,
    NetworkKey::{Attachable, Encrypted, External, Internal, Mtu, Named, OfDocker, Subnet},
    Protocol::{Tcp, Udp},
    Stack, Story,
};

/// A web server in front, and a database on an internal network, which loses an alias. Every run of the tests has it.
pub(crate) fn usual() -> Story {
    let db = [Alias("back", "postgres"), Port(9001, Udp)];
    let stack = Stack::default()
        .network("front", &[])
        .network("back", &[Internal])
        .service(
            "web",
            &[On("front"), On("back"), Port(9000, Tcp), Replicas(2)],
        )
        .service("db", &db)
        .with("db", &[Alias("back", "mysql")]);
    Story::new(
        stack,
        |stack| stack.with("web", &[Revised]).service("db", &db),
        ("db", 2),
    )
}

pub(crate) fn stories() -> Vec<(Name, Story)> {
    macro_rules! named {
        ($($story:ident,)+) => { vec![$((stringify!($story), $story())),+] };
    }
    named![
        voting_on_two_tiers,
        reverse_proxy_on_an_external_network,
        global_agent,
        clustered_database,
        jobs,
        several_subnets,
        host_mode_ports,
        ports_that_docker_chooses,
        udp_ports,
        udp_ports_on_several_networks,
        port_ranges,
        shared_alias,
        mixed_with_dockers_network,
        plain_container,
        own_resolvers,
        encrypted_with_health_checks,
        networks_that_return_changed,
    ]
}

fn on_default() -> Stack {
    Stack::default().network("default", &[])
}

fn voting_on_two_tiers() -> Story {
    let stack = Stack::default()
        .network("front", &[])
        .network("back", &[Internal])
        .service("vote", &[On("front"), Port(9000, Tcp)])
        .service("worker", &[On("front"), On("back")])
        .service("result", &[On("back"), Port(9001, Tcp)]);
    Story::new(
        stack,
        |stack| stack.with("vote", &[On("back")]),
        ("worker", 0),
    )
}

fn reverse_proxy_on_an_external_network() -> Story {
    let public = Stack::default().network("public", &[External]);
    let stack = public
        .clone()
        .network("default", &[])
        .service("blog", &[On("public"), On("default")])
        .service("db", &[]);
    Story {
        neighbour: Some(public.service("proxy", &[On("public"), Port(9000, Tcp)])),
        ..Story::new(stack, |stack| stack.with("db", &[Revised]), ("blog", 2))
    }
}

fn global_agent() -> Story {
    let stack = on_default()
        .service("agent", &[Global, Hostname("agent-{{.Node.Hostname}}")])
        .service("console", &[Port(9000, Tcp)]);
    Story::new(
        stack,
        |stack| stack.with("agent", &[Revised]),
        ("console", 2),
    )
}

fn clustered_database() -> Story {
    let stack = on_default()
        .service("db", &[Dnsrr, Replicas(3), Hostname("db-{{.Task.Slot}}")])
        .service("client", &[]);
    Story::new(
        stack,
        |stack| stack.with("db", &[Alias("default", "seeds")]),
        ("db", 2),
    )
}

fn jobs() -> Story {
    let stack = on_default()
        .service("db", &[])
        .service("migrate", &[Job, Awaits("tasks.db")])
        .service("backup", &[GlobalJob]);
    Story::new(stack, |stack| stack.with("migrate", &[Revised]), ("db", 2))
}

/// The tasks do not fit into one subnet.
fn several_subnets() -> Story {
    let stack = Stack::default()
        .network("default", &[Subnet(1, 29), Subnet(2, 29), Subnet(3, 29)])
        .service("web", &[Replicas(3), Port(9000, Tcp)])
        .service("db", &[]);
    Story::new(stack, |stack| stack.with("db", &[Revised]), ("web", 4))
}

fn host_mode_ports() -> Story {
    let stack = on_default()
        .service("edge", &[Global, HostPort(9000, Tcp), HostPort(9000, Udp)])
        .service("mail", &[Dnsrr, HostPort(9001, Tcp)]);
    Story::new(
        stack,
        |stack| stack.service("edge", &[Global, Port(9000, Tcp)]),
        ("mail", 2),
    )
}

fn ports_that_docker_chooses() -> Story {
    let stack = on_default()
        .service("web", &[AnyPort(Tcp)])
        .service("game", &[AnyHostPort(Udp)]);
    Story::new(
        stack,
        |stack| stack.with("web", &[AnyPort(Udp)]),
        ("game", 2),
    )
}

fn udp_ports() -> Story {
    let stack = on_default()
        .service("dns", &[Replicas(2), Port(9053, Udp), Port(9053, Tcp)])
        .service("syslog", &[Port(9014, Udp)]);
    Story::new(
        stack,
        |stack| stack.service("syslog", &[Port(9015, Udp)]),
        ("dns", 1),
    )
}

/// Servers reply from a socket that is bound to no address.
fn udp_ports_on_several_networks() -> Story {
    let stack = Stack::default()
        .network("front", &[])
        .network("mesh", &[])
        .network("back", &[Internal])
        .service(
            "dns",
            &[On("front"), On("mesh"), Replicas(2), Port(9053, Udp)],
        )
        .service("time", &[On("mesh"), On("back"), Port(9023, Udp)]);
    Story::new(stack, |stack| stack.with("dns", &[Revised]), ("time", 2))
}

fn port_ranges() -> Story {
    let stack = on_default()
        .service("media", &[Range(9010, Udp), Range(9020, Tcp)])
        .service("broker", &[Port(61616, Tcp), Port(9000, Tcp)]);
    Story::new(
        stack,
        |stack| stack.service("media", &[Range(9011, Udp)]),
        ("broker", 2),
    )
}

fn shared_alias() -> Story {
    let stack = on_default()
        .service("blue", &[Alias("default", "api")])
        .service(
            "green",
            &[Alias("default", "api"), Alias("default", "api.example.com")],
        )
        .service("client", &[]);
    let update = |stack: Stack| {
        stack
            .without("blue")
            .service("canary", &[Dnsrr, Alias("default", "api")])
    };
    Story::new(stack, update, ("green", 2))
}

fn mixed_with_dockers_network() -> Story {
    let stack = Stack::default()
        .network("old", &[OfDocker])
        .network("new", &[])
        .service("web", &[On("old"), On("new"), Port(9000, Tcp)])
        .service("db", &[On("old")])
        .service("cache", &[On("new")]);
    Story::new(stack, |stack| stack.service("db", &[On("new")]), ("web", 2))
}

fn plain_container() -> Story {
    let stack = Stack::default()
        .network("tools", &[Attachable, Named])
        .service("db", &[Alias("tools", "postgres")]);
    Story {
        container: Some(Container {
            place: 1,
            network: "tools",
            alias: "shell",
        }),
        ..Story::new(stack, |stack| stack.with("db", &[Revised]), ("db", 2))
    }
}

fn own_resolvers() -> Story {
    let stack = on_default()
        .network("back", &[Internal])
        .service("web", &[Dns, DnsSearch, ExtraHost])
        .service("db", &[On("back"), Dns]);
    Story::new(stack, |stack| stack.service("web", &[DnsSearch]), ("db", 2))
}

fn encrypted_with_health_checks() -> Story {
    let stack = Stack::default()
        .network("default", &[Encrypted, Mtu])
        .service(
            "web",
            &[Replicas(2), Healthcheck, StartFirst, Port(9000, Tcp)],
        )
        .service("db", &[Healthcheck]);
    Story::new(stack, |stack| stack.with("web", &[Revised]), ("db", 2))
}

fn networks_that_return_changed() -> Story {
    let stack = Stack::default()
        .network("default", &[Subnet(1, 24)])
        .service("web", &[])
        .service("db", &[]);
    let update = |stack: Stack| {
        stack
            .network("default", &[Subnet(2, 24), Internal])
            .with("db", &[Dnsrr])
    };
    Story::new(stack, update, ("web", 2))
}
