//! Draws ratios as an SVG with a bar for each. The picture keeps its figures, so several runs can add to it.

use std::path::Path;

use anyhow::{Context as _, Result};

use super::statistics::Series;
use crate::files;

/// The end of the label of a ratio of instructions.
pub(super) const COUNTED: &str = ", by instructions";

// Pixels.
const LABELS: f64 = 340.0;
const BARS: f64 = 340.0;
const WIDTH: f64 = LABELS + BARS + 50.0;
const ROW: f64 = 24.0;
const TOP: f64 = 44.0;

const AHEAD: &str = "#2f7ebc";
const BEHIND: &str = "#d9822b";

/// A ratio, of which more is better.
#[derive(Debug, PartialEq)]
pub(super) struct Bar {
    label: String,
    /// The median, the least and the greatest.
    ratios: [f64; 3],
}

impl Bar {
    pub(super) fn new(label: String, ratios: &Series) -> Option<Self> {
        let (min, max) = ratios.spread()?;
        let ratios = [ratios.median()?, min, max];
        Some(Self { label, ratios })
    }
}

/// Adds bars to the chart in a file. They replace those with the same labels.
pub(super) fn update(path: &Path, mut bars: Vec<Bar>) -> Result<()> {
    if path.exists() {
        let former = read(&files::read(path)?);
        let mut former = former.with_context(|| format!("{} is not a chart", path.display()))?;
        former.retain(|old| bars.iter().all(|new| new.label != old.label));
        bars.extend(former);
    }
    files::write(path, &draw(bars))
}

fn read(svg: &str) -> Result<Vec<Bar>> {
    let document = roxmltree::Document::parse(svg)?;
    let labels = document.descendants();
    let labels = labels.filter_map(|it| it.text().zip(it.attribute("data-ratios")));
    let bar = |(label, ratios): (&str, &str)| {
        let (label, ratios) = (label.to_owned(), serde_json::from_str(ratios)?);
        Ok(Bar { label, ratios })
    };
    labels.map(bar).collect()
}

/// The best comes first.
fn draw(mut bars: Vec<Bar>) -> String {
    bars.sort_by(|a, b| b.ratios[0].total_cmp(&a.ratios[0]));
    let greatest = bars.iter().map(|it| it.ratios[2]).fold(1.0, f64::max);
    let x = |ratio: f64| LABELS + ratio / greatest * BARS;
    let (mut parts, mut y) = (Vec::new(), TOP);
    for Bar { label, ratios } in bars {
        let [median, min, max] = ratios;
        let colour = if median < 1.0 { BEHIND } else { AHEAD };
        let (middle, base) = (y + 8.0, y + 13.0);
        parts.push(format!(
            "<text x='{}' y='{base}' text-anchor='end' data-ratios='{ratios:.3?}'>{}</text>\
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
         <text x='12' y='22' font-weight='bold'>Speed relative to Docker's driver: median and range. More is better.</text>\n\
         {}\n<path d='M{:.0} {}V{y}' stroke='#222' stroke-dasharray='3'/>\n</svg>\n",
        parts.join("\n"),
        x(1.0),
        TOP - 8.0,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(label: &str, ratio: f64) -> Bar {
        Bar::new(label.to_owned(), &[ratio].into_iter().collect()).unwrap()
    }

    #[test]
    fn a_chart_keeps_its_figures() {
        let bars = || vec![bar("c", 2.125), bar("a < b", 0.5)];

        assert_eq!(read(&draw(bars())).unwrap(), bars());
    }

    #[test]
    fn bars_are_sorted_and_in_proportion() {
        let svg = draw(vec![bar("a < b", 0.5), bar("c", 2.0)]);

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
