//! Real servers with their usual load generators, on 16 connections.

use std::{fs, net::TcpStream, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    interrupt,
    process::{self, Daemon},
    tools,
};

use super::{
    case::Metric,
    measure::{Figure, PORT, Route},
};

/// How long a server may take to listen.
const LISTENING: Duration = Duration::from_secs(20);

/// Bytes of nginx's welcome page.
const PAGE: usize = 612;

/// Requests to redis that take about a second.
const REDIS_REQUESTS: u32 = 40_000;

/// `connection` is the value of that header.
pub(super) fn nginx(
    route: &Route,
    connection: &str,
    seconds: u32,
    directory: &Path,
) -> Result<Vec<Figure>> {
    let file = directory.join("nginx.conf");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary
        .map(|it| format!("{it}_temp_path {}/{it};", directory.display()))
        .concat();
    let configuration = format!(
        "daemon off; master_process off; pid {}/nginx.pid; events {{ worker_connections 1000; }}
        http {{ access_log off; {temporary} keepalive_requests 1000000; server {{ listen {PORT}; return 200 '{:PAGE$}'; }} }}",
        directory.display(),
        ""
    );
    fs::write(&file, configuration)
        .with_context(|| format!("could not write {}", file.display()))?;
    let mut nginx = route.server.command(tools::program("nginx", "nginx"));
    let _server = serve(
        route,
        nginx.args(["-e", "stderr", "-c"]).arg(file),
        directory,
    )?;
    let mut wrk = route.client.command("wrk");
    wrk.args([
        "--threads=1",
        "--connections=16",
        &format!("--duration={seconds}"),
    ]);
    wrk.arg(format!("--header=Connection: {connection}"));
    let printed = process::run(wrk.arg(format!("http://{}:{PORT}/", route.address)))?;
    ensure!(
        !printed.contains("Socket errors") && !printed.contains("Non-2xx"),
        "requests have failed:\n{printed}"
    );
    rate(
        &printed,
        printed
            .split_once("Requests/sec:")
            .and_then(|(_, rest)| rest.split_whitespace().next()),
    )
}

pub(super) fn redis(route: &Route, seconds: u32, directory: &Path) -> Result<Vec<Figure>> {
    let (port, mut redis) = (PORT.to_string(), route.server.command("redis-server"));
    redis.args([
        "--port",
        &port,
        "--save",
        "",
        "--protected-mode",
        "no",
        "--dir",
    ]);
    let _server = serve(route, redis.arg(directory), directory)?;
    let (address, requests) = (
        route.address.to_string(),
        (REDIS_REQUESTS * seconds).to_string(),
    );
    let arguments = [
        "-h", &address, "-p", &port, "-c", "16", "-n", &requests, "-t", "get", "--csv",
    ];
    let printed = route.client.exec("redis-benchmark", &arguments)?;
    rate(
        &printed,
        printed
            .split_once("\"GET\",\"")
            .and_then(|(_, rest)| rest.split('"').next()),
    )
}

fn serve(route: &Route, command: &mut Command, directory: &Path) -> Result<Daemon> {
    let log = directory.join("server.log");
    let server = Daemon::start("the server", command, &log)?;
    let connect = || TcpStream::connect_timeout(&(route.address, PORT).into(), LISTENING).is_ok();
    let is_up = interrupt::wait_until(LISTENING, || route.client.run(connect).unwrap_or(false))?;
    ensure!(
        is_up,
        "the server does not answer: {}",
        process::tail(&log, 10)
    );
    Ok(server)
}

/// `found` is the number of requests in a second.
fn rate(printed: &str, found: Option<&str>) -> Result<Vec<Figure>> {
    let rate = found.and_then(|text| text.parse::<f64>().ok());
    let rate = rate.with_context(|| format!("no rate in {printed:?}"))?;
    Ok(vec![(Metric::Requests, rate / 1e3)])
}
