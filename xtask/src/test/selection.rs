//! Sets of tests, in a form that both nextest and the report of a run can use. Pure.

/// Stands for the tests beside the code, of all crates.
pub(super) const UNIT: &str = "unit";

/// Tests of one test program, by the beginnings of their names.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    program: &'static str,
    /// All tests, if it is empty.
    only: &'static [&'static str],
    except: &'static [&'static str],
}

impl Selection {
    pub(super) const fn all(program: &'static str) -> Self {
        Self::only(program, &[])
    }

    pub(super) const fn only(program: &'static str, only: &'static [&'static str]) -> Self {
        Self {
            program,
            only,
            except: &[],
        }
    }

    pub(super) const fn except(program: &'static str, except: &'static [&'static str]) -> Self {
        Self {
            program,
            only: &[],
            except,
        }
    }

    pub(super) fn contains(&self, program: &str, test: &str) -> bool {
        let begins = |beginnings: &[&str]| beginnings.iter().any(|it| test.starts_with(it));
        program == self.program
            && (self.only.is_empty() || begins(self.only))
            && !begins(self.except)
    }

    /// In nextest's language.
    pub(super) fn filterset(&self) -> String {
        let mut parts = vec![match self.program {
            UNIT => "(kind(lib) | kind(bin))".to_owned(),
            program => format!("binary(={program})"),
        }];
        for (beginnings, negation) in [(self.only, ""), (self.except, "not ")] {
            if !beginnings.is_empty() {
                parts.push(format!("{negation}test(/^({})/)", beginnings.join("|")));
            }
        }
        format!("({})", parts.join(" & "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_by_their_beginning_in_both_forms() {
        let selection = Selection::except("cluster", &["services::", "soak::"]);

        assert!(selection.contains("cluster", "policies::services::a"));
        assert!(!selection.contains("cluster", "services::a"));
        assert!(!selection.contains("netns", "policies::a"));
        assert_eq!(
            selection.filterset(),
            "(binary(=cluster) & not test(/^(services::|soak::)/))"
        );
    }
}
