//! The board as text, for scripts and pipes.

use overlay_api::Client;
use tokio::time::sleep;

use super::{
    board::{Board, Panel},
    columns::{headers, line, widths},
    draw::sorted,
    history::History,
    sample::{EVERY, take},
    view::Order,
};

/// Two samples, because one has no rates.
pub(super) async fn once(client: &Client) -> anyhow::Result<String> {
    let mut history = History::new(take(client).await?);
    sleep(EVERY).await;
    history.add(take(client).await?);
    Ok(text(&Board::new(&history)))
}

/// Every row of every list.
pub(super) fn text(board: &Board) -> String {
    let lists = board.panels.iter().map(list);
    let lists: Vec<String> = lists.collect();
    format!("{}{}\n{}", board.headline, board.totals, lists.join("\n"))
}

fn list(panel: &Panel) -> String {
    if panel.rows.is_empty() {
        return format!("{}\n{}\n", panel.title, panel.placeholder);
    }
    let widths = widths(panel, panel.title, usize::MAX);
    let header = headers(panel, panel.title);
    let rows = sorted(panel, Order::Rate);
    let rows = rows.into_iter().map(|row| &row.cells);
    let lines = [&header].into_iter().chain(rows);
    let lines = lines.map(|cells| line(panel, cells, &widths).trim_end().to_owned() + "\n");
    lines.collect()
}
