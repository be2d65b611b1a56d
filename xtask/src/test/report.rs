//! The outcome of each test of a run, from nextest's report in the format of `JUnit`.

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

use anyhow::{Context as _, Result};
use overlay_tests::prerequisite::{DOCKERS_FAULT, MISSING};
use roxmltree::{Document, Node};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::selection::UNIT;

/// Begins the lines in a test's output that are shown although it has passed.
const NOTE: &str = "note: ";

/// How many lines of a failure's message are repeated, and how many characters of each.
const EXCERPT: (usize, usize) = (4, 500);

#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) tests: Vec<Test>,
    notes: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Test {
    /// The test program. The crates' own tests count as [`UNIT`].
    pub(super) program: String,
    pub(super) name: String,
    /// Since the beginning of the run.
    pub(super) time: Range<Duration>,
    pub(super) verdict: Verdict,
}

#[derive(Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Passed,
    /// How, and the beginning of the message.
    Failed(String),
    /// It lacks a prerequisite, or Docker's own driver has failed as its control.
    NotRun(String),
}

impl Report {
    pub(super) fn parse(junit: &str) -> Result<Self> {
        let document = Document::parse(junit)?;
        let began = timestamp(document.root_element())?;
        let mut report = Self::default();
        for test in document
            .descendants()
            .filter(|it| it.has_tag_name("testcase"))
        {
            report.add(test, began)?;
        }
        Ok(report)
    }

    fn add(&mut self, test: Node<'_, '_>, run_began: OffsetDateTime) -> Result<()> {
        let binary = attribute(test, "classname")?;
        let began = (timestamp(test)? - run_began).unsigned_abs();
        let took = Duration::try_from_secs_f64(attribute(test, "time")?.parse()?)?;
        let output = || {
            let parts = test.children().filter_map(|it| it.text());
            parts.flat_map(str::lines)
        };
        let after = |marker| output().find_map(|line| line.trim_start().strip_prefix(marker));
        let failure = test.children().find(|it| is_failure(*it));
        let verdict = match (failure, after(MISSING), after(DOCKERS_FAULT)) {
            (None, ..) => {
                let notes = output().filter_map(|line| Some(line.split_once(NOTE)?.1));
                self.notes.extend(notes.map(str::to_owned));
                Verdict::Passed
            }
            (Some(_), Some(what), _) => Verdict::NotRun(format!("it needs {what}")),
            (Some(_), _, Some(how)) => Verdict::NotRun(format!("{DOCKERS_FAULT}{how}")),
            (Some(failure), None, None) => Verdict::Failed(excerpt(failure)),
        };
        self.tests.push(Test {
            program: binary
                .strip_prefix("overlay-tests::")
                .unwrap_or(UNIT)
                .to_owned(),
            name: attribute(test, "name")?.to_owned(),
            time: began..began + took,
            verdict,
        });
        Ok(())
    }

    /// Whether a test has run whose name contains `part`.
    pub(super) fn has(&self, part: &str) -> bool {
        self.tests.iter().any(|test| test.name.contains(part))
    }

    pub(super) fn is_success(&self) -> bool {
        self.tests.iter().all(|it| it.verdict == Verdict::Passed)
    }
}

fn attribute<'a>(node: Node<'a, '_>, name: &str) -> Result<&'a str> {
    node.attribute(name)
        .with_context(|| format!("a {} has no {name}", node.tag_name().name()))
}

fn timestamp(node: Node<'_, '_>) -> Result<OffsetDateTime> {
    Ok(OffsetDateTime::parse(
        attribute(node, "timestamp")?,
        &Rfc3339,
    )?)
}

fn is_failure(part: Node<'_, '_>) -> bool {
    part.has_tag_name("failure") || part.has_tag_name("error")
}

fn excerpt(failure: Node<'_, '_>) -> String {
    let mut lines = vec![failure.attribute("type").unwrap_or("failure").to_owned()];
    let message = failure.text().unwrap_or_default().lines().take(EXCERPT.0);
    lines.extend(message.map(|line| line.chars().take(EXCERPT.1).collect()));
    lines.join("\n    ")
}

/// The notes, and all tests that have not passed.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for note in &self.notes {
            writeln!(f, "{NOTE}{note}")?;
        }
        for Test {
            program,
            name,
            verdict,
            ..
        } in &self.tests
        {
            match verdict {
                Verdict::Passed => {}
                Verdict::Failed(how) => writeln!(f, "failed: {program} {name}: {how}")?,
                Verdict::NotRun(why) => writeln!(f, "could not run {program} {name}: {why}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_shown_once_and_each_other_verdict_has_its_reason() {
        let junit = r#"<testsuites timestamp="2027-01-04T23:59:58.000+00:00">
            <testsuite name="overlay-dns">
                <testcase name="a" classname="overlay-dns" timestamp="2027-01-04T23:59:58.000+00:00" time="0.6">
                    <system-out>note: once</system-out></testcase>
                <testcase name="b" classname="overlay-dns" timestamp="2027-01-05T00:00:01.000+00:00" time="0.5">
                    <system-out>test b ... note: once
other</system-out></testcase>
            </testsuite>
            <testsuite name="overlay-tests::netns">
                <testcase name="c::d" classname="overlay-tests::netns" timestamp="2027-01-05T00:00:01.000+00:00" time="240.1">
                    <failure type="test failure">1
2
3
4
5</failure></testcase>
                <testcase name="e" classname="overlay-tests::netns" timestamp="2027-01-05T00:00:01.000+00:00" time="0">
                    <failure type="test failure">thread 'e' panicked
missing prerequisite: Docker 29 or later</failure></testcase>
                <testcase name="f" classname="overlay-tests::netns" timestamp="2027-01-05T00:00:01.000+00:00" time="9">
                    <failure type="test failure">thread 'f' panicked
Docker's own driver failed: no route</failure></testcase>
            </testsuite>
        </testsuites>"#;

        let report = Report::parse(junit).expect("a report");

        assert_eq!(
            report.to_string(),
            "note: once\n\
             failed: netns c::d: test failure\n    1\n    2\n    3\n    4\n\
             could not run netns e: it needs Docker 29 or later\n\
             could not run netns f: Docker's own driver failed: no route\n"
        );
        let second = &report.tests[1];
        assert_eq!(second.program, UNIT);
        assert_eq!(
            second.time,
            Duration::from_secs(3)..Duration::from_millis(3500)
        );
    }
}
