//! Medians and spreads.

use std::cmp::Ordering;

/// With fewer runs, the ranges of two series are too often disjoint by chance.
pub(crate) const MIN_RUNS: usize = 7;

/// The values of several runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series {
    values: Vec<f64>,
}

impl Series {
    pub(crate) fn add(&mut self, value: f64) {
        self.values.push(value);
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// The median; `None` without a run.
    pub(crate) fn median(&self) -> Option<f64> {
        let sorted = self.sorted();
        let middle = sorted.len() / 2;
        let upper = *sorted.get(middle)?;
        if sorted.len() % 2 == 1 {
            return Some(upper);
        }
        Some(f64::midpoint(sorted[middle - 1], upper))
    }

    pub(crate) fn spread(&self) -> Option<(f64, f64)> {
        let sorted = self.sorted();
        Some((*sorted.first()?, *sorted.last()?))
    }

    /// Whether all values are less or greater than all of another series; `None` with too few runs to say.
    pub(crate) fn compare(&self, other: &Self) -> Option<Ordering> {
        if self.values.len().min(other.values.len()) < MIN_RUNS {
            return None;
        }
        let (own, other) = (self.spread()?, other.spread()?);
        Some(if own.0 > other.1 {
            Ordering::Greater
        } else if own.1 < other.0 {
            Ordering::Less
        } else {
            Ordering::Equal
        })
    }

    fn sorted(&self) -> Vec<f64> {
        let mut sorted = self.values.clone();
        sorted.sort_by(f64::total_cmp);
        sorted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl FromIterator<f64> for Series {
        fn from_iter<T: IntoIterator<Item = f64>>(values: T) -> Self {
            Self {
                values: values.into_iter().collect(),
            }
        }
    }

    #[test]
    fn series_differ_only_beyond_the_spread_of_seven_runs() {
        let of = |values: std::ops::Range<u8>| values.map(f64::from).collect::<Series>();

        assert_eq!(of(7..14).compare(&of(0..7)), Some(Ordering::Greater));
        assert_eq!(of(0..7).compare(&of(7..14)), Some(Ordering::Less));
        assert_eq!(of(6..13).compare(&of(0..7)), Some(Ordering::Equal));
        assert_eq!(of(50..56).compare(&of(0..7)), None);
    }

    #[test]
    fn median_and_spread_of_odd_and_even_counts() {
        let odd: Series = [3.0, 1.0, 2.0].into_iter().collect();
        let even: Series = [4.0, 1.0, 2.0, 3.0].into_iter().collect();

        assert_eq!(odd.median(), Some(2.0));
        assert_eq!(even.median(), Some(2.5));
        assert_eq!(even.spread(), Some((1.0, 4.0)));
        assert_eq!(Series::default().median(), None);
    }
}
