//! `overlay top`: the cluster and its traffic, live in a terminal or once as text.
//!
//! `sample` polls the agent, `history` stores what rates need, `board` turns it into text, and `draw` puts that on the
//! screen. All but `sample` and `live` are pure.

mod board;
mod columns;
mod draw;
mod drops;
mod history;
mod lists;
mod live;
mod once;
mod rate;
mod sample;
#[cfg(test)]
mod tests;
mod view;

use std::io::{IsTerminal as _, stdout};

use overlay_api::Client;

use super::{arguments::invalid, format::Format};

/// Runs until the user quits. Returns a single snapshot as text instead with `--once`, or if standard output is not a
/// terminal.
pub(super) async fn top(client: &Client, is_once: bool, format: &Format) -> anyhow::Result<String> {
    if !matches!(format, Format::Table) {
        let message = "--format: top only supports tables; use `overlay status` or `overlay stats` for other formats";
        return Err(invalid(&["top"], message.to_owned()).into());
    }
    if is_once || !stdout().is_terminal() {
        return once::once(client).await;
    }
    live::live(client).await?;
    Ok(String::new())
}
