//! Draws ratios as an SVG with a bar for each.

use super::statistics::Series;

// Pixels.
const LABELS: f64 = 440.0;
const BARS: f64 = 340.0;
const WIDTH: f64 = LABELS + BARS + 50.0;
const ROW: f64 = 24.0;
const TOP: f64 = 44.0;

const AHEAD: &str = "#2f7ebc";
const BEHIND: &str = "#d9822b";

/// Each row is a label, and the ratios of its runs, of which more is better. The best comes first.
pub(super) fn draw(rows: &[(String, Series)]) -> String {
    let rows = rows.iter();
    let mut rows: Vec<_> = rows
        .filter_map(|(label, ratios)| Some((label, ratios.median()?, ratios.spread()?)))
        .collect();
    rows.sort_by(|a, b| b.1.total_cmp(&a.1));
    let greatest = rows.iter().map(|(_, _, (_, max))| *max).fold(1.0, f64::max);
    let x = |ratio: f64| LABELS + ratio / greatest * BARS;
    let (mut parts, mut y) = (Vec::new(), TOP);
    for (label, median, (min, max)) in rows {
        let colour = if median < 1.0 { BEHIND } else { AHEAD };
        let (middle, base) = (y + 8.0, y + 13.0);
        parts.push(format!(
            "<text x='{}' y='{base}' text-anchor='end'>{}</text>\
             <rect x='{LABELS}' y='{y}' width='{:.0}' height='16' fill='{colour}'/>\
             <path d='M{:.0} {middle}H{:.0}' stroke='#222'/>\
             <text x='{:.0}' y='{base}'>{median:.2}</text>",
            LABELS - 8.0,
            label.replace('&', "&amp;").replace('<', "&lt;"),
            x(median) - LABELS,
            x(min),
            x(max),
            x(max.max(1.0)) + 6.0,
        ));
        y += ROW;
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {y}' font-family='sans-serif' font-size='13' fill='#222'>\n\
         <rect width='100%' height='100%' fill='#fff'/>\n\
         <text x='12' y='22' font-weight='bold'>Speed of overlay relative to its peer: median and range. More is better.</text>\n\
         {}\n<path d='M{:.0} {}V{y}' stroke='#222' stroke-dasharray='3'/>\n</svg>\n",
        parts.join("\n"),
        x(1.0),
        TOP - 8.0,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_sorted_and_in_proportion() {
        let row = |label: &str, ratio| (label.to_owned(), [ratio].into_iter().collect());

        let svg = draw(&[row("a < b", 0.5), row("c", 2.0)]);

        let document = roxmltree::Document::parse(&svg).unwrap();
        let bars = document
            .descendants()
            .filter(|node| node.has_tag_name("rect"));
        let bars: Vec<_> = bars
            .filter_map(|bar| bar.attribute("width").zip(bar.attribute("fill")))
            .collect();
        assert_eq!(bars[1..], [("340", AHEAD), ("85", BEHIND)]);
    }
}
