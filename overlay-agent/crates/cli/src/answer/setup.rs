//! `overlay setup`: all that follows the installation on a node of Docker Swarm.

use std::{collections::BTreeSet, env, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use overlay_api::{
    Client, ClientError, ErrorKind,
    types::{Check, CheckVerdict, Diagnose, SetupProgress, SwarmSetup},
};
use tokio::time::{Instant, sleep};

use super::{Answer, code};
use crate::{output, plain::plain, stdout::print};

const INTERVAL: Duration = Duration::from_millis(500);

const READY: &str = "All nodes are ready. Give the networks of your stack `driver: overlay-ebpf:latest`, and deploy it. If the stack \
                     is already running, also give each network a new `name`.\n";

const ON_A_MANAGER: &str = "This node is set up. Run `overlay setup` on the other nodes, too. On a manager, it has this node join, \
                            and checks all nodes.\n";

pub(super) async fn setup(
    client: &Client,
    timeout: Duration,
    columns: usize,
) -> anyhow::Result<Answer> {
    // The plugin would take the place of the driver for local networks. An agent that does not run is started next.
    match client.send(SwarmSetup {}).await {
        Err(error) if is_conflict(&error) => return Err(error.into()),
        Ok(_) | Err(_) => enable_plugin(client.run_dir())?,
    }
    follow(client, timeout, columns).await
}

fn is_conflict(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(refusal) if refusal.kind == ErrorKind::Conflict)
}

fn enable_plugin(run_dir: &Path) -> anyhow::Result<()> {
    let own = env::current_exe().context("could not find the program overlay-agent")?;
    let agent = own.with_file_name("overlay-agent");
    let mut command = Command::new(&agent);
    command.arg("enable-plugin").arg("--run-dir").arg(run_dir);
    let status = command.status();
    let status = status.with_context(|| format!("could not run {}", agent.display()))?;
    ensure!(status.success(), "could not enable the plugin");
    Ok(())
}

/// Shows the nodes as they join, until all checks pass or the time is up.
async fn follow(client: &Client, timeout: Duration, columns: usize) -> anyhow::Result<Answer> {
    let (began, mut shown) = (Instant::now(), Shown::default());
    loop {
        let is_last = began.elapsed() >= timeout;
        match attempt(client, is_last, columns, &mut shown).await {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => {}
            Err(error) if is_last => return Err(error),
            Err(error) => shown.once(format!("waiting: {error}"))?,
        }
        sleep(INTERVAL).await;
    }
}

/// `None` if there is more to wait for.
async fn attempt(
    client: &Client,
    is_last: bool,
    columns: usize,
    shown: &mut Shown,
) -> anyhow::Result<Option<Answer>> {
    let progress = client.send(SwarmSetup {}).await?;
    if !progress.is_manager {
        return worker(client, &progress, columns).await.map(Some);
    }
    for check in &progress.nodes {
        shown.check(check, check.verdict == CheckVerdict::Fail)?;
    }
    let mut absent = progress.nodes;
    absent.retain(|node| node.verdict != CheckVerdict::Ok);
    let have_joined = absent.is_empty() && !progress.is_inviting;
    if !have_joined && !is_last {
        return Ok(None);
    }
    shown.once("checking all nodes, and the paths between them".to_owned())?;
    let mut checks = client.send(Diagnose { all_nodes: true }).await?;
    for node in absent {
        let is_named = |it: &Check| it.node == node.node && it.verdict == CheckVerdict::Fail;
        if !checks.iter().any(is_named) {
            let verdict = CheckVerdict::Fail;
            checks.push(Check { verdict, ..node });
        }
    }
    for check in &mut checks {
        if check.stops_setup() {
            check.verdict = CheckVerdict::Fail;
        }
    }
    let failed = checks.iter().filter(|it| it.verdict == CheckVerdict::Fail);
    let is_ready = failed.clone().next().is_none();
    if !is_ready && !is_last {
        for check in failed {
            shown.check(check, true)?;
        }
        return Ok(None);
    }
    let mut answer = Answer::from(format!("\n{}", output::findings(&checks, columns)));
    if is_ready {
        answer.text.push_str(READY);
    } else {
        answer.problems.push(
            "not all nodes are ready; nodes join by themselves once that is fixed, and `overlay setup` checks them again".to_owned(),
        );
    }
    Ok(Some(answer))
}

async fn worker(
    client: &Client,
    progress: &SetupProgress,
    columns: usize,
) -> anyhow::Result<Answer> {
    let mut checks = client.send(Diagnose { all_nodes: false }).await?;
    // Until it has joined, the warnings only say so.
    checks.retain(|it| progress.is_member || it.verdict != CheckVerdict::Warn);
    let has_failed = checks.iter().any(|it| it.verdict == CheckVerdict::Fail);
    let findings = output::findings(&checks, columns);
    let text = match (has_failed, progress.is_member) {
        (true, _) => findings,
        (false, true) => format!("{findings}This node is set up, and has joined the cluster.\n"),
        (false, false) => ON_A_MANAGER.to_owned(),
    };
    Ok(Answer {
        code: code(!has_failed),
        ..text.into()
    })
}

/// The lines of progress so far.
#[derive(Default)]
struct Shown(BTreeSet<String>);

impl Shown {
    fn once(&mut self, line: String) -> anyhow::Result<()> {
        let text = format!("{}\n", plain(&line));
        if self.0.insert(line) {
            print(&text)?;
        }
        Ok(())
    }

    fn check(&mut self, check: &Check, is_awaited: bool) -> anyhow::Result<()> {
        let (node, detail) = (check.node.as_deref().unwrap_or_default(), &check.detail);
        // The age of a problem changes.
        let detail = detail.split(" (for ").next().unwrap_or(detail);
        self.once(match check.remedy.as_ref().filter(|_| is_awaited) {
            Some(remedy) => format!("waiting for {node}: {detail} → {remedy}"),
            None => format!("{node}: {detail}"),
        })
    }
}
