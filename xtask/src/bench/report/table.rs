//! The figures as a table: a row for each case and metric, a column for each subject.

use std::{cmp::Ordering, collections::BTreeSet};

use comfy_table::{CellAlignment, Table, presets};

use super::short;
use crate::bench::{
    Name,
    case::Metric,
    statistics::{LEAST_RUNS, Series},
    suite::Results,
};

/// Each cell has the median with its spread, and below it the ratios to the medians of the baselines before it.
pub(crate) fn table(results: &Results) -> String {
    let names: BTreeSet<Name> = results
        .series
        .values()
        .flat_map(|subjects| subjects.keys().copied())
        .collect();
    let mut table = Table::new();
    table.load_style(presets::UTF8_FULL_CONDENSED);
    let mut header = vec!["case".to_owned(), "metric".to_owned()];
    header.extend(names.iter().map(Name::to_string));
    table.set_header(header);
    for ((case, metric), subjects) in &results.series {
        let cell = |name: &Name| {
            let Some(series) = subjects.get(name) else {
                return String::new();
            };
            let baselines = [
                Name::Host,
                Name::Routed,
                Name::Kernel,
                Name::Docker,
                Name::HostEsp,
                Name::KernelEsp,
            ];
            let ratios = baselines.into_iter().filter(|baseline| baseline < name);
            let ratios: Vec<String> = ratios
                .filter_map(|baseline| {
                    let other = subjects.get(&baseline)?;
                    let verdict = verdict(series, other, *metric);
                    Some(format!(
                        "{:.2} of {baseline}{verdict}",
                        ratio(series, other)?
                    ))
                })
                .collect();
            let lines = [middle_and_spread(series), ratios.join("\n")];
            lines.join("\n").trim_end().to_owned()
        };
        let mut row = vec![case.to_string(), metric.name().to_owned()];
        row.extend(names.iter().map(cell));
        table.add_row(row);
    }
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    format!(
        "{table}\nmedian (least–greatest) of the runs; below, the ratio of the medians\n\
         with {LEAST_RUNS} runs or more: ahead or behind if every run is, else level"
    )
}

fn verdict(series: &Series, baseline: &Series, metric: Metric) -> &'static str {
    match (series.compare(baseline), metric.more_is_better()) {
        (None, _) => "",
        (Some(Ordering::Equal), _) => ": level",
        (Some(Ordering::Greater), true) | (Some(Ordering::Less), false) => ": ahead",
        (Some(Ordering::Greater), false) | (Some(Ordering::Less), true) => ": behind",
    }
}

/// Ratio of the medians.
pub(crate) fn ratio(series: &Series, baseline: &Series) -> Option<f64> {
    let below = baseline.median()?;
    (below > 0.0).then_some(series.median()? / below)
}

fn middle_and_spread(series: &Series) -> String {
    match (series.median(), series.spread()) {
        (Some(median), Some((least, greatest))) => {
            format!("{} ({}–{})", short(median), short(least), short(greatest))
        }
        (None, _) | (_, None) => String::new(),
    }
}
