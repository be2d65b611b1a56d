//! `overlay setup`: all that follows the installation on a node of Docker Swarm.

use std::{
    collections::BTreeSet,
    env,
    io::{self, Write as _},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, bail};
use overlay_api::{
    Client, ClientError, ErrorKind,
    types::{Check, CheckVerdict, Diagnose, SwarmSetup},
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::Answer;
use crate::{format::Format, output, plain::plain, stdout::print};

const INTERVAL: Duration = Duration::from_millis(500);

/// A cluster invites a worker within this time: Docker takes 20 s to report the plugin, and invitations pause for 30 s. Behind a
/// firewall, nothing else tells a worker whether there is a cluster.
const INVITATION_TIME: Duration = Duration::from_secs(45);

/// The exit status that `overlay-agent enable-plugin` is to have if it has changed nothing.
const UNCHANGED: i32 = 3;

const READY: &str = "All nodes are ready. Run `overlay migrate NETWORK` for a network that exists. In a new stack, give the networks \
                     `driver: overlay-ebpf:latest`.\n";

const JOINED: &str = "This node is set up, and has joined the cluster.\n";

const NO_CLUSTER: &str = "This node is prepared, but has found no cluster to join yet. Run `overlay setup` on the other nodes, too. On a \
                          manager, it has this node join, and checks all nodes.\n";

/// What scripts get.
#[derive(Debug, Serialize)]
struct Report {
    /// Whether the plugin was installed or enabled, or this node has formed or joined the cluster.
    changed: bool,
    /// Whether tasks can use the driver: on this worker, or on all nodes.
    ready: bool,
    checks: Vec<Check>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Subject {
    AllNodes,
    Worker,
    WorkerWithoutCluster,
}

pub(super) async fn setup(
    client: &Client,
    timeout: Duration,
    format: &Format,
    columns: usize,
) -> anyhow::Result<Answer> {
    let mut run = Run::new(client, matches!(format, Format::Table));
    // The plugin would take the place of the driver for local networks. An agent that does not run is started next.
    match client.send(SwarmSetup {}).await {
        Err(error) if is_conflict(&error) => return Err(error.into()),
        Ok(progress) => run.note_membership(progress.is_member),
        Err(_) => {}
    }
    run.has_changed = enable_plugin(client.run_dir(), run.shown.is_on_stdout)?;
    let (subject, checks) = run.follow(timeout).await?;
    let has_failed = checks.iter().any(Check::stops_setup);
    let report = Report {
        changed: run.has_changed,
        ready: !has_failed && subject != Subject::WorkerWithoutCluster,
        checks,
    };
    let text = |report: &Report| {
        let findings = output::findings(&report.checks, columns);
        match subject {
            _ if has_failed => format!("\n{findings}"),
            Subject::AllNodes => format!("\n{findings}{READY}"),
            Subject::Worker => format!("\n{findings}{JOINED}"),
            Subject::WorkerWithoutCluster => NO_CLUSTER.to_owned(),
        }
    };
    let mut answer = Answer::from(output::document(&report, format, text)?);
    if has_failed {
        answer.problems.push(if subject == Subject::AllNodes {
            "not all nodes are ready; nodes join by themselves once that is fixed, and `overlay setup` checks them again"
        } else {
            "this node is not ready; it joins by itself once that is fixed, and `overlay setup` checks it again"
        }.to_owned());
    }
    Ok(answer)
}

fn is_conflict(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(refusal) if refusal.kind == ErrorKind::Conflict)
}

/// Returns whether that has changed anything.
fn enable_plugin(run_dir: &Path, may_use_stdout: bool) -> anyhow::Result<bool> {
    let own = env::current_exe().context("could not find the program overlay-agent")?;
    let agent = own.with_file_name("overlay-agent");
    let mut command = Command::new(&agent);
    command.arg("enable-plugin").arg("--run-dir").arg(run_dir);
    command.arg(format!("--if-unchanged={UNCHANGED}"));
    if !may_use_stdout {
        command.stdout(io::stderr());
    }
    let status = command.status();
    let status = status.with_context(|| format!("could not run {}", agent.display()))?;
    match status.code() {
        Some(0) => Ok(true),
        Some(UNCHANGED) => Ok(false),
        _ => bail!("could not enable the plugin"),
    }
}

struct Run<'a> {
    client: &'a Client,
    shown: Shown,
    was_outside: bool,
    has_changed: bool,
}

impl<'a> Run<'a> {
    fn new(client: &'a Client, is_on_stdout: bool) -> Self {
        Self {
            client,
            shown: Shown {
                is_on_stdout,
                lines: BTreeSet::new(),
            },
            was_outside: false,
            has_changed: false,
        }
    }

    fn note_membership(&mut self, is_member: bool) {
        self.was_outside |= !is_member;
        self.has_changed |= self.was_outside && is_member;
    }

    /// Shows the nodes as they join, until all checks pass or the time is up.
    async fn follow(&mut self, timeout: Duration) -> anyhow::Result<(Subject, Vec<Check>)> {
        let began = Instant::now();
        loop {
            let waited = began.elapsed();
            match self.attempt(waited, timeout).await {
                Ok(Some(outcome)) => return Ok(outcome),
                Ok(None) => {}
                Err(error) if waited >= timeout => return Err(error),
                Err(error) => self.shown.once(format!("waiting: {error}"))?,
            }
            sleep(INTERVAL).await;
        }
    }

    /// `None` if there is more to wait for. In the result, every check that stops the set-up has failed.
    async fn attempt(
        &mut self,
        waited: Duration,
        timeout: Duration,
    ) -> anyhow::Result<Option<(Subject, Vec<Check>)>> {
        let is_last = waited >= timeout;
        let progress = self.client.send(SwarmSetup {}).await?;
        self.note_membership(progress.is_member);
        let all_nodes = progress.is_manager;
        if !all_nodes && progress.nodes.is_empty() {
            return self.without_cluster(waited).await;
        }
        for check in &progress.nodes {
            self.shown.check(check, check.stops_setup())?;
        }
        let mut absent = progress.nodes;
        absent.retain(|node| node.verdict != CheckVerdict::Ok);
        let have_joined = absent.is_empty() && !progress.is_inviting;
        if !have_joined && !is_last {
            return Ok(None);
        }
        let (subject, line) = if all_nodes {
            (
                Subject::AllNodes,
                "checking all nodes, and the paths between them",
            )
        } else {
            (
                Subject::Worker,
                "checking this node, and its paths to the others",
            )
        };
        self.shown.once(line.to_owned())?;
        let mut checks = self.client.send(Diagnose { all_nodes }).await?;
        if !all_nodes && !progress.is_member {
            drop_warnings(&mut checks);
        }
        for node in absent {
            let is_named = |it: &Check| it.node == node.node && it.verdict == CheckVerdict::Fail;
            if !checks.iter().any(is_named) {
                let verdict = CheckVerdict::Fail;
                checks.push(Check { verdict, ..node });
            }
        }
        let mut is_ready = true;
        for check in checks.iter_mut().filter(|it| it.stops_setup()) {
            (check.verdict, is_ready) = (CheckVerdict::Fail, false);
            if !is_last {
                self.shown.check(check, true)?;
            }
        }
        Ok((is_ready || is_last).then_some((subject, checks)))
    }

    /// A worker may be set up before the managers. A short timeout does not hasten that conclusion.
    async fn without_cluster(
        &mut self,
        waited: Duration,
    ) -> anyhow::Result<Option<(Subject, Vec<Check>)>> {
        if waited < INVITATION_TIME {
            self.shown.once(format!(
                "waiting up to {} s for an invitation, in case the managers have formed the cluster",
                INVITATION_TIME.as_secs()
            ))?;
            return Ok(None);
        }
        let mut checks = self.client.send(Diagnose { all_nodes: false }).await?;
        drop_warnings(&mut checks);
        Ok(Some((Subject::WorkerWithoutCluster, checks)))
    }
}

/// Until a worker has joined, they only say so.
fn drop_warnings(checks: &mut Vec<Check>) {
    checks.retain(|it| it.verdict != CheckVerdict::Warn);
}

/// The lines of progress so far.
struct Shown {
    /// Otherwise they go to standard error, because a program reads the output.
    is_on_stdout: bool,
    lines: BTreeSet<String>,
}

impl Shown {
    fn once(&mut self, line: String) -> anyhow::Result<()> {
        let text = format!("{}\n", plain(&line));
        if !self.lines.insert(line) {
            return Ok(());
        }
        if self.is_on_stdout {
            print(&text)?;
        } else {
            drop(io::stderr().write_all(text.as_bytes()));
        }
        Ok(())
    }

    fn check(&mut self, check: &Check, is_awaited: bool) -> anyhow::Result<()> {
        let detail = &check.detail;
        self.once(
            match (&check.node, check.remedy.as_ref().filter(|_| is_awaited)) {
                (Some(node), Some(remedy)) => format!("waiting for {node}: {detail} → {remedy}"),
                (None, Some(remedy)) => format!("waiting: {detail} → {remedy}"),
                (Some(node), None) => format!("{node}: {detail}"),
                (None, None) => detail.clone(),
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use overlay_api::{
        fake::Replies,
        types::{
            CheckKind,
            CheckVerdict::{Fail, Warn},
            SetupProgress,
        },
    };

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn check(verdict: CheckVerdict) -> Check {
        Check::new(verdict, "node", "a finding".to_owned())
    }

    /// Whether a worker at this stage, and with this finding, is set up; `None` if it goes on waiting.
    async fn succeeds(
        stage: Option<CheckVerdict>,
        found: &Check,
        waited: Duration,
    ) -> Option<bool> {
        let progress = SetupProgress {
            is_member: stage == Some(CheckVerdict::Ok),
            nodes: Vec::from_iter(stage.map(check)),
            ..SetupProgress::default()
        };
        let found = vec![found.clone()];
        let replies = Replies::none().on(move |_: SwarmSetup| Ok(progress.clone()));
        let agent = replies.on(move |_: Diagnose| Ok(found.clone())).start();
        let client = agent.client();
        let outcome = Run::new(&client, false).attempt(waited, TIMEOUT).await;
        let (_, checks) = outcome.unwrap()?;
        Some(checks.iter().all(|it| it.verdict != Fail))
    }

    #[tokio::test]
    async fn a_worker_that_has_joined_is_not_set_up_while_a_port_is_closed() {
        let joined = Some(CheckVerdict::Ok);
        for kind in [CheckKind::ClosedPort, CheckKind::UntestedPath] {
            let found = check(Warn).of_kind(kind);

            assert_eq!(succeeds(joined, &found, Duration::ZERO).await, None);
            assert_eq!(succeeds(joined, &found, TIMEOUT).await, Some(false));
        }
        assert_eq!(
            succeeds(joined, &check(Warn), Duration::ZERO).await,
            Some(true)
        );
    }

    #[tokio::test]
    async fn a_worker_that_has_not_joined_is_only_set_up_if_no_cluster_shows_itself() {
        let found = check(Warn);
        for stage in [Some(Warn), Some(Fail)] {
            assert_eq!(succeeds(stage, &found, Duration::ZERO).await, None);
            assert_eq!(succeeds(stage, &found, INVITATION_TIME).await, Some(false));
        }
        assert_eq!(succeeds(None, &found, TIMEOUT).await, None);
        assert_eq!(succeeds(None, &found, INVITATION_TIME).await, Some(true));
        assert_eq!(
            succeeds(None, &check(Fail), INVITATION_TIME).await,
            Some(false)
        );
    }
}
