//! The end of a run's output, made from nextest's report in the format of `JUnit`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use anyhow::{Context as _, Result};
use overlay_tests::prerequisite::MISSING;
use roxmltree::{Document, Node};

/// Begins the lines in a test's output that are shown although it has passed.
const NOTE: &str = "note: ";

/// How many lines of a failure's message are repeated, and how many characters of each.
const EXCERPT: (usize, usize) = (4, 500);

#[derive(Debug, Default)]
pub(super) struct Report {
    /// The number of tests and the sum of their seconds, by test program. The crates' own tests count as `unit`.
    programs: BTreeMap<String, (usize, f64)>,
    names: Vec<String>,
    notes: BTreeSet<String>,
    /// The full name of each test that has failed, how, and the beginning of its message.
    failures: Vec<String>,
    /// The full name of each test that lacks its prerequisite, and what that is.
    not_run: Vec<String>,
}

impl Report {
    pub(super) fn parse(junit: &str) -> Result<Self> {
        let document = Document::parse(junit)?;
        let mut report = Self::default();
        for test in document
            .descendants()
            .filter(|it| it.has_tag_name("testcase"))
        {
            report.add(test)?;
        }
        Ok(report)
    }

    fn add(&mut self, test: Node<'_, '_>) -> Result<()> {
        let attribute = |name| {
            test.attribute(name)
                .with_context(|| format!("a test has no {name}"))
        };
        let binary = attribute("classname")?;
        let program = binary.strip_prefix("overlay-tests::").unwrap_or("unit");
        let (count, seconds) = self.programs.entry(program.to_owned()).or_default();
        self.names.push(attribute("name")?.to_owned());
        *count += 1;
        *seconds += attribute("time")?.parse::<f64>()?;
        let output = test
            .children()
            .filter_map(|it| it.text())
            .flat_map(str::lines);
        let mut missing = output.filter_map(|line| line.trim_start().strip_prefix(MISSING));
        if let Some(what) = missing.next().filter(|_| test.children().any(is_failure)) {
            self.not_run
                .push(format!("{binary} {}: it needs {what}", attribute("name")?));
            return Ok(());
        }
        for part in test.children() {
            match part.tag_name().name() {
                _ if is_failure(part) => {
                    let kind = part.attribute("type").unwrap_or("failure");
                    let mut lines = vec![format!("{binary} {} ({kind})", attribute("name")?)];
                    let message = part.text().unwrap_or_default().lines().take(EXCERPT.0);
                    lines.extend(message.map(|line| line.chars().take(EXCERPT.1).collect()));
                    self.failures.push(lines.join("\n    "));
                }
                "system-out" if !test.children().any(is_failure) => {
                    let lines = part.text().unwrap_or_default().lines();
                    let notes = lines.filter_map(|line| Some(line.split_once(NOTE)?.1));
                    self.notes.extend(notes.map(str::to_owned));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether a test has run whose name contains `part`.
    pub(super) fn has(&self, part: &str) -> bool {
        self.names.iter().any(|name| name.contains(part))
    }

    pub(super) fn failed(&self) -> usize {
        self.failures.len()
    }

    pub(super) fn not_run(&self) -> &[String] {
        &self.not_run
    }
}

fn is_failure(part: Node<'_, '_>) -> bool {
    part.has_tag_name("failure") || part.has_tag_name("error")
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (program, (count, seconds)) in &self.programs {
            writeln!(f, "{program:<14}{count:>5} tests{seconds:>7.0} s")?;
        }
        for note in &self.notes {
            writeln!(f, "{NOTE}{note}")?;
        }
        for failure in &self.failures {
            writeln!(f, "failed: {failure}")?;
        }
        let total: usize = self.programs.values().map(|(count, _)| count).sum();
        let (failed, not_run) = (self.failed(), self.not_run.len());
        let passed = total - failed - not_run;
        write!(
            f,
            "{passed} passed, {failed} failed, {not_run} could not run"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_named_before_the_counts_and_notes_are_shown_once() {
        let junit = r#"<testsuites>
            <testsuite name="overlay-dns">
                <testcase name="a" classname="overlay-dns" time="0.6"><system-out>note: once</system-out></testcase>
                <testcase name="b" classname="overlay-dns" time="0.7"><system-out>test b ... note: once
other</system-out></testcase>
            </testsuite>
            <testsuite name="overlay-tests::netns">
                <testcase name="c::d" classname="overlay-tests::netns" time="240.1"><failure type="test failure">1
2
3
4
5</failure></testcase>
                <testcase name="e" classname="overlay-tests::netns" time="0"><failure type="test failure">thread 'e' panicked
missing prerequisite: Docker 29 or later</failure></testcase>
            </testsuite>
        </testsuites>"#;

        let report = Report::parse(junit).expect("a report");

        assert_eq!(
            report.to_string(),
            "netns             2 tests    240 s\n\
             unit              2 tests      1 s\n\
             note: once\n\
             failed: overlay-tests::netns c::d (test failure)\n    1\n    2\n    3\n    4\n\
             2 passed, 1 failed, 1 could not run"
        );
        assert_eq!(
            report.not_run(),
            ["overlay-tests::netns e: it needs Docker 29 or later"]
        );
    }
}
