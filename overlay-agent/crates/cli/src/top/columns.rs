//! Fits text into the columns of the screen.

use super::board::{Kind, Panel};
use crate::plain::{cut, fill, width};

/// Between two columns of a list.
const SPACE: usize = 2;

/// Narrower lists have no [`Kind::Extra`].
const EXTRA_WIDTH: usize = 60;

/// No text is shortened to less.
const LEAST: usize = 4;

/// Wraps lines at word boundaries.
pub(super) fn wrapped(text: &str, max_width: usize) -> Vec<String> {
    let lines = text.lines().flat_map(|long| fill(long, max_width));
    lines.map(|line| cut(&line, max_width)).collect()
}

/// The widths of a list's columns, the first one included; 0: it is left out.
pub(super) fn widths(panel: &Panel, title: &str, max_width: usize) -> Vec<usize> {
    let kinds = panel.columns.iter().map(|column| column.kind);
    let kinds: Vec<Kind> = [Kind::Text].into_iter().chain(kinds).collect();
    let headers = headers(panel, title);
    let mut widths: Vec<usize> = headers.iter().map(|name| width(name)).collect();
    for row in panel.rows.iter().filter(|row| row.cells.len() > 1) {
        for (widest, cell) in widths.iter_mut().zip(&row.cells) {
            *widest = width(cell).max(*widest);
        }
    }
    if max_width < EXTRA_WIDTH {
        let extra = widths.iter_mut().zip(&kinds);
        extra
            .filter(|(_, kind)| **kind == Kind::Extra)
            .for_each(|(width, _)| *width = 0);
    }
    let shown = widths.iter().filter(|width| **width > 0).count();
    let max_width = max_width.saturating_sub(SPACE * shown.saturating_sub(1));
    // Shrink the widest text column first.
    while widths.iter().sum::<usize>() > max_width {
        let texts = widths.iter_mut().zip(&kinds);
        let texts = texts.filter(|(_, kind)| **kind != Kind::Number);
        match texts.map(|(width, _)| width).max() {
            Some(widest) if *widest > LEAST => *widest -= 1,
            Some(_) | None => break,
        }
    }
    widths
}

pub(super) fn headers(panel: &Panel, title: &str) -> Vec<String> {
    let names = panel.columns.iter().map(|column| column.name);
    [title]
        .into_iter()
        .chain(names)
        .map(str::to_owned)
        .collect()
}

/// Formats one row; a row with a single cell spans the whole line.
pub(super) fn line(panel: &Panel, cells: &[String], widths: &[usize]) -> String {
    if let [alone] = cells {
        return alone.clone();
    }
    let kinds = panel.columns.iter().map(|column| column.kind);
    let kinds = [Kind::Text].into_iter().chain(kinds);
    let cells = cells.iter().zip(widths).zip(kinds);
    let shown = cells.filter(|((_, max_width), _)| **max_width > 0);
    let texts = shown.map(|((cell, max_width), kind)| {
        let text = cut(cell, *max_width);
        let blank = " ".repeat(max_width - width(&text));
        match kind {
            Kind::Number => blank + &text,
            Kind::Text | Kind::Extra => text + &blank,
        }
    });
    let texts: Vec<String> = texts.collect();
    texts.join(&" ".repeat(SPACE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_broken_between_words() {
        assert_eq!(
            wrapped("3 nodes · 1 manager\n  → start it\n\nabcdefghijklm", 10),
            [
                "3 nodes ·",
                "1 manager",
                "  → start",
                "it",
                "",
                "abcdefghi…"
            ]
        );
    }
}
