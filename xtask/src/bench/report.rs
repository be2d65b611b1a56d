//! Collects measurements and prints them as tables: a row for each case and metric, a column for each subject.

use std::cmp::Ordering;

use comfy_table::{CellAlignment, Table, presets};

use super::statistics::{MIN_RUNS, Series};

/// The measurements that have not been printed yet.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// In the order of their first measurement, like the rows.
    subjects: Vec<String>,
    rows: Vec<Row>,
    /// Number of runs that started on a busy machine.
    pub(crate) busy_runs: u32,
}

#[derive(Debug)]
struct Row {
    case: String,
    metric: String,
    unit: &'static str,
    cells: Vec<(String, Series)>,
}

impl Report {
    /// Adds the value of one run.
    pub(crate) fn add(
        &mut self,
        subject: &str,
        case: &str,
        metric: &str,
        unit: &'static str,
        value: f64,
    ) {
        if !self.subjects.iter().any(|known| known == subject) {
            self.subjects.push(subject.to_owned());
        }
        let row = find_or_push(
            &mut self.rows,
            |row| row.case == case && row.metric == metric,
            || Row {
                case: case.to_owned(),
                metric: metric.to_owned(),
                unit,
                cells: Vec::new(),
            },
        );
        let (_, series) = find_or_push(
            &mut row.cells,
            |(name, _)| name == subject,
            || (subject.to_owned(), Series::default()),
        );
        series.add(value);
    }

    /// Adds the value of one run of the subject `overlay`.
    pub(crate) fn overlay(&mut self, case: &str, metric: &str, unit: &'static str, value: f64) {
        self.add("overlay", case, metric, unit, value);
    }

    /// Each case that measures a rate, with the baseline and the ratios of the first of these pairs that it has.
    pub(super) fn rates<'a>(&self, pairs: &[(&str, &'a str)]) -> Vec<(&str, &'a str, Series)> {
        let rates = self.rows.iter().filter(|row| row.is_rate());
        let ratios = rates.filter_map(|row| {
            pairs.iter().find_map(|(subject, baseline)| {
                let ratios = row.series(subject)?.ratios(row.series(baseline)?);
                Some((row.case.as_str(), *baseline, ratios))
            })
        });
        ratios.collect()
    }

    /// Prints the table. Each pair in `ratios` is a subject and a baseline to compare it with.
    pub(crate) fn print(&self, ratios: &[(&str, &str)]) {
        println!("{}", self.table(ratios));
        if self
            .rows
            .iter()
            .flat_map(|row| &row.cells)
            .any(|(_, series)| series.len() > 1)
        {
            println!("cells show the median (min–max)");
        }
        if !ratios.is_empty() {
            println!(
                "ratios are taken run by run; with {MIN_RUNS} or more runs, \"ahead\" and \"behind\" mean that all agree"
            );
        }
        if self.busy_runs > 0 {
            println!(
                "warning: the machine was busy before {} of the runs; the results, especially latencies, may be \
                 unreliable",
                self.busy_runs
            );
        }
    }

    fn table(&self, ratios: &[(&str, &str)]) -> Table {
        let mut table = Table::new();
        table.load_style(presets::UTF8_FULL_CONDENSED);
        let subjects = || self.subjects.iter().map(String::as_str);
        table.set_header(
            ["case", "metric", "unit"]
                .into_iter()
                .chain(subjects())
                .collect::<Vec<_>>(),
        );
        for row in &self.rows {
            let mut cells = vec![row.case.clone(), row.metric.clone(), row.unit.to_owned()];
            cells.extend(subjects().map(|subject| row.cell(subject, ratios).unwrap_or_default()));
            table.add_row(cells);
        }
        for column in table.column_iter_mut().skip(3) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        table
    }
}

impl Row {
    fn is_rate(&self) -> bool {
        self.unit.ends_with("/s")
    }

    fn series(&self, subject: &str) -> Option<&Series> {
        let (_, series) = self.cells.iter().find(|(name, _)| name == subject)?;
        Some(series)
    }

    /// The median with its range, and below it a line for each baseline.
    fn cell(&self, subject: &str, ratios: &[(&str, &str)]) -> Option<String> {
        let series = self.series(subject)?;
        let (median, (min, max)) = (series.median()?, series.spread()?);
        let mut lines = vec![if series.len() == 1 {
            short(median)
        } else {
            format!("{} ({}–{})", short(median), short(min), short(max))
        }];
        for (_, baseline) in ratios.iter().filter(|(name, _)| *name == subject) {
            let ratios = self
                .series(baseline)
                .map(|other| series.ratios(other))
                .unwrap_or_default();
            if let Some((median, (min, max))) = ratios.median().zip(ratios.spread()) {
                let verdict = self.verdict(&ratios);
                lines.push(format!(
                    "{median:.2} ({min:.2}–{max:.2}) × {baseline}{verdict}"
                ));
            }
        }
        Some(lines.join("\n"))
    }

    /// More is better for rates, and less for everything else.
    fn verdict(&self, ratios: &Series) -> &'static str {
        match (ratios.direction(), self.is_rate()) {
            (None, _) => "",
            (Some(Ordering::Equal), _) => ": level",
            (Some(Ordering::Greater), true) | (Some(Ordering::Less), false) => ": ahead",
            (Some(Ordering::Greater), false) | (Some(Ordering::Less), true) => ": behind",
        }
    }
}

fn find_or_push<T>(
    items: &mut Vec<T>,
    matches: impl Fn(&T) -> bool,
    new: impl FnOnce() -> T,
) -> &mut T {
    let index = items.iter().position(matches).unwrap_or_else(|| {
        items.push(new());
        items.len() - 1
    });
    &mut items[index]
}

/// `value` with three significant digits.
fn short(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0]
        .into_iter()
        .filter(|bound| value.abs() < *bound)
        .count();
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_has_median_range_and_ratios() {
        let mut report = Report::default();
        for run in 0..7 {
            for unit in ["Gbit/s", "s/Gbit"] {
                report.add("kernel", "case", unit, unit, 7.0 + f64::from(run));
                report.overlay("case", unit, unit, 17.0 + f64::from(run));
            }
        }
        report.overlay("case", "once", "ms", 0.25);
        let ratios = [("overlay", "kernel"), ("overlay", "host")];
        let cell = |row: usize, subject| report.rows[row].cell(subject, &ratios);

        assert_eq!(report.subjects, ["kernel", "overlay"]);
        assert_eq!(cell(0, "kernel").as_deref(), Some("10.0 (7.00–13.0)"));
        assert_eq!(
            cell(0, "overlay").as_deref(),
            Some("20.0 (17.0–23.0)\n2.00 (1.77–2.43) × kernel: ahead")
        );
        assert_eq!(
            cell(1, "overlay").as_deref(),
            Some("20.0 (17.0–23.0)\n2.00 (1.77–2.43) × kernel: behind")
        );
        assert_eq!(cell(2, "overlay").as_deref(), Some("0.250"));
        assert_eq!(cell(2, "kernel"), None);
    }
}
