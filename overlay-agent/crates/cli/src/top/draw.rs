//! Lays out and draws the board on a screen of any size.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier, Style},
};

use super::{
    board::{Board, Panel, Row, Tone},
    columns::{headers, line, widths, wrapped},
    rate::rounded,
    view::{Order, View},
};
use crate::plain::cut;

/// A smaller screen shows only one panel.
const LEAST: (u16, u16) = (60, 16);

/// From this width on, three lists stand side by side.
const WIDE: u16 = 150;

/// Columns between two lists.
const GAP: u16 = 2;

const STRONG: Style = Style::new().add_modifier(Modifier::BOLD);
const SELECTED: Style = Style::new().add_modifier(Modifier::REVERSED);
const ALARM: Style = Style::new().fg(Color::Red).add_modifier(Modifier::BOLD);
const FAINT: Style = Style::new().fg(Color::DarkGray);

/// Draws everything. Corrects the view where it is beyond the end of a list.
pub(super) fn draw(buffer: &mut Buffer, board: &Board, view: &mut View) {
    let area = buffer.area;
    let max_width = usize::from(area.width);
    let head = head(board, max_width, usize::from(area.height / 3).max(1));
    for (y, (text, style)) in (area.y..area.bottom()).zip(&head) {
        buffer.set_stringn(area.x, y, text, max_width, *style);
    }
    let Some(last) = area.height.checked_sub(1).filter(|last| *last > 0) else {
        return;
    };
    let keys = cut(&view.keys(), max_width);
    buffer.set_stringn(area.x, area.y + last, keys, max_width, FAINT);
    let above = u16::try_from(head.len()).unwrap_or(last).min(last);
    let rest = Rect {
        y: area.y + above,
        height: last - above,
        ..area
    };
    for (index, part) in layout(rest, view) {
        list(buffer, part, &board.panels[index], index, view);
    }
}

/// The lines above the panels.
fn head(board: &Board, max_width: usize, most: usize) -> Vec<(String, Style)> {
    let mut texts: Vec<(String, Style)> = Vec::new();
    let mut add = |text: &str, style| {
        let lines = wrapped(text, max_width).into_iter();
        texts.extend(lines.map(|line| (line, style)));
    };
    if let Some(stale_reason) = &board.stale_reason {
        add(stale_reason, ALARM);
    }
    add(&board.headline, STRONG);
    // Remedies can be long and must not crowd out the panels.
    texts.truncate(most);
    if board.stale_reason.is_none() {
        let totals = board.totals.lines();
        texts.extend(totals.map(|line| (cut(line, max_width), Style::new())));
    }
    texts
}

/// The index and area of each visible panel.
fn layout(area: Rect, view: &View) -> Vec<(usize, Rect)> {
    let is_small = area.width < LEAST.0 || area.height < LEAST.1;
    if view.is_enlarged || is_small {
        return vec![(view.selected, area)];
    }
    let rows: &[&[usize]] = if area.width >= WIDE {
        &[&[0, 1, 2], &[3, 4]]
    } else {
        &[&[0, 1], &[2, 3], &[4]]
    };
    let parts = cells(area.y, area.height, rows.len(), 0);
    let rows = rows.iter().zip(parts);
    let layout = rows.flat_map(|(row, (y, height))| {
        let columns = cells(area.x, area.width, row.len(), GAP);
        let columns = row.iter().zip(columns);
        columns.map(move |(index, (x, width))| {
            let part = Rect {
                x,
                y,
                width,
                height,
            };
            (*index, part)
        })
    });
    layout.collect()
}

/// Divides a length into equal parts; the last one has what remains.
fn cells(start: u16, length: u16, count: usize, gap: u16) -> Vec<(u16, u16)> {
    let count = u16::try_from(count).unwrap_or(1).max(1);
    let each = (length + gap) / count;
    let part = |number| {
        let before = each * number;
        let size = if number + 1 == count {
            length - before
        } else {
            each - gap
        };
        (start + before, size)
    };
    (0..count).map(part).collect()
}

/// One list with its header.
fn list(buffer: &mut Buffer, area: Rect, panel: &Panel, index: usize, view: &mut View) {
    let max_width = usize::from(area.width);
    let page = usize::from(area.height).saturating_sub(1);
    let total = panel.rows.len();
    let title = if total > page {
        format!("{} ({total})", panel.title)
    } else {
        panel.title.to_owned()
    };
    let first = &mut view.first[index];
    *first = (*first).min(total.saturating_sub(page));
    if index == view.selected {
        view.page = page;
    }
    let widths = widths(panel, &title, max_width);
    let header = line(panel, &headers(panel, &title), &widths);
    let style = if index == view.selected {
        SELECTED
    } else {
        STRONG
    };
    if area.height > 0 {
        buffer.set_stringn(area.x, area.y, header, max_width, style);
    }
    let below = area.y + 1..area.bottom();
    if total == 0 {
        for (y, text) in below.zip(wrapped(&panel.placeholder, max_width)) {
            buffer.set_stringn(area.x, y, text, max_width, FAINT);
        }
        return;
    }
    let rows = sorted(panel, view.order).into_iter().skip(*first);
    for (y, row) in below.zip(rows) {
        let style = match row.tone {
            Tone::Faint => FAINT,
            Tone::Usual => Style::new(),
            Tone::Bad => Style::new().fg(Color::Red),
        };
        let text = line(panel, &row.cells, &widths);
        buffer.set_stringn(area.x, y, text, max_width, style);
    }
}

/// The rows in the order that the user chose.
pub(super) fn sorted(panel: &Panel, order: Order) -> Vec<&Row> {
    let mut rows: Vec<&Row> = panel.rows.iter().collect();
    if panel.is_ordered {
        return rows;
    }
    rows.sort_by(|a, b| {
        let by_rate = (b.tone, rounded(b.rate)).cmp(&(a.tone, rounded(a.rate)));
        let by_name = a.cells.cmp(&b.cells);
        match order {
            Order::Rate => by_rate.then(by_name),
            Order::Name => by_name,
        }
    });
    rows
}
