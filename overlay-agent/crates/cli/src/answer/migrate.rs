//! `overlay migrate`: shows the plan, and has the agent take one step after the other.

use std::{
    io::{self, Write as _},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use overlay_api::{
    Client, ClientError, ErrorKind,
    types::{Migration, MigrationPlan, MigrationStep},
};
use serde::Serialize;
use signal_hook::{consts::SIGHUP, flag};
use tokio::time::{Instant, sleep};

use super::Answer;
use crate::{
    arguments::migrate::MigrateArguments, consent, failure, format::Format, output, plain::plain,
    stdout::print,
};

/// A step may connect many containers.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);

/// How long steps may fail in a row, as they do while Docker elects a leader or an agent restarts.
const PATIENCE: Duration = Duration::from_mins(2);

/// What scripts get.
#[derive(Debug, Serialize)]
struct Report {
    /// Whether a network was created anew.
    changed: bool,
    #[serde(flatten)]
    plan: MigrationPlan,
}

pub(super) async fn migrate(
    client: &Client,
    typed: MigrateArguments,
    format: &Format,
) -> anyhow::Result<Answer> {
    let migration = typed.request();
    let plan = client.send(migration.clone()).await?;
    let is_needed = plan.networks.iter().any(|it| it.temporary.is_some());
    let report = Report {
        changed: is_needed && !typed.dry_run,
        plan,
    };
    let text = output::migration_plan(&report.plan);
    if typed.dry_run {
        return Ok(output::document(&report, format, |_| text)?.into());
    }
    if matches!(format, Format::Table) {
        print(&text)?;
    } else {
        text.lines().for_each(show);
    }
    if is_needed && !typed.yes {
        consent::ask("This restarts the tasks above.", "--yes")?;
    }
    run(client, migration).await?;
    Ok(output::document(&report, format, |it| output::migrated(&it.plan))?.into())
}

async fn run(client: &Client, migration: Migration) -> anyhow::Result<()> {
    // The terminal may belong to a control panel that is about to restart.
    flag::register(SIGHUP, Arc::default()).context("could not handle signals")?;
    let client = client.clone().with_timeout(STEP_TIMEOUT);
    let mut step = MigrationStep {
        migration,
        ..MigrationStep::default()
    };
    let (began, mut shown, mut failing_since) = (Instant::now(), String::new(), None);
    loop {
        let (line, pause_s) = match client.send(step.clone()).await {
            Ok(progress) => {
                let Some(doing) = progress.doing else {
                    return Ok(());
                };
                (step.tried, failing_since) = (progress.tried, None);
                (doing, progress.pause_s)
            }
            Err(error) => {
                let is_patient =
                    failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE;
                if is_lasting(&error) || !is_patient {
                    return Err(error).context("the migration has not finished");
                }
                (
                    format!("Trying again: {}", failure::message(&error.into())),
                    1,
                )
            }
        };
        if line != shown {
            show(&format!(
                "{:>5} s  {}",
                began.elapsed().as_secs(),
                line.lines().next().unwrap_or_default()
            ));
            shown = line;
        }
        sleep(Duration::from_secs(pause_s)).await;
    }
}

fn is_lasting(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(refusal) if refusal.kind != ErrorKind::Unavailable)
}

/// The migration goes on if nobody reads this.
fn show(line: &str) {
    drop(writeln!(io::stderr().lock(), "{}", plain(line)));
}
