//! Waits for an agent that has only just been started.

use std::{fs, path::Path, time::Duration};

use tokio::{
    net::UnixStream,
    time::{Instant, sleep},
};

/// An agent that is older and does not listen has failed, or has another socket.
const YOUNG: Duration = Duration::from_secs(15);

/// Also the time that a shell gets to execute an agent that it has just forked.
const INTERVAL: Duration = Duration::from_millis(100);

const TICKS_PER_SECOND: f64 = 100.0;

/// Returns when `socket` accepts connections, or no agent is starting.
pub(super) async fn wait(socket: &Path) {
    let began = Instant::now();
    loop {
        sleep(INTERVAL).await;
        if UnixStream::connect(socket).await.is_ok()
            || began.elapsed() > YOUNG
            || !is_any_starting()
        {
            return;
        }
    }
}

fn is_any_starting() -> bool {
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.any(|it| age(&it.path()).is_some_and(|age| age < YOUNG.as_secs_f64()))
}

/// Seconds since the start of a process, if it is an agent in this network namespace.
fn age(process: &Path) -> Option<f64> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let (_, fields) = stat.split_once("(overlay-agent) ")?;
    let started: f64 = fields.split(' ').nth(19)?.parse().ok()?;
    let now: f64 = fs::read_to_string("/proc/uptime")
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()?;
    let is_here =
        fs::read_link(process.join("ns/net")).ok()? == fs::read_link("/proc/self/ns/net").ok()?;
    is_here.then_some(now - started / TICKS_PER_SECOND)
}
