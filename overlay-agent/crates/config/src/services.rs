//! Settings of load balancing.

use std::time::Duration;

use overlay_model::FlowTimeouts;

use super::{
    Services, duration,
    problem::{Problem, ValueError, ValueErrors},
    typed,
};

/// The programs record the time of a packet in seconds.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

pub(super) fn balances_sockets(typed: &typed::Services) -> bool {
    typed.socket_lb.unwrap_or(typed.packet_lb == Some(false))
}

pub(super) fn check(typed: typed::Services, errors: &mut ValueErrors) -> Option<Services> {
    let container_sockets = balances_sockets(&typed);
    let timeouts = typed.timeouts;
    let mut keep = |name, typed, default| errors.keep(timeout(name, typed, default));
    let tcp = keep("tcp", timeouts.tcp, 5 * DAY);
    let tcp_closing = keep("tcp_closing", timeouts.tcp_closing, 2 * MINUTE);
    let udp = keep("udp", timeouts.udp, 5 * MINUTE);
    let sctp = keep("sctp", timeouts.sctp, 5 * DAY);
    let other = keep("other", timeouts.other, MINUTE);
    Some(Services {
        socket_lb: typed.socket_lb.unwrap_or(true),
        container_sockets,
        packet_lb: typed.packet_lb.unwrap_or(true),
        skip_firewall: typed.skip_firewall,
        xdp: typed.xdp,
        timeouts: FlowTimeouts {
            tcp: tcp?,
            tcp_closing: tcp_closing?,
            udp: udp?,
            sctp: sctp?,
            other: other?,
        },
    })
}

fn timeout(
    name: &str,
    typed: Option<typed::Scalar>,
    default: Duration,
) -> Result<Duration, ValueError> {
    let Some(typed::Scalar(text)) = typed else {
        return Ok(default);
    };
    let problem = match duration::parse(&text) {
        Some(timeout) if timeout >= MIN_TIMEOUT => return Ok(timeout),
        Some(_) => Problem::ShortTimeout { text },
        None => Problem::NotADuration { text },
    };
    Err(problem.at_key(format!("services.timeouts.{name}")))
}
