//! Medians and spreads.

use std::cmp::Ordering;

/// With fewer runs, all of them too often agree by chance.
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

    /// Each run divided by the same run of another series.
    pub(crate) fn ratios(&self, other: &Self) -> Self {
        let pairs = self.values.iter().zip(&other.values);
        Self {
            values: pairs
                .map(|(own, other)| own / other)
                .filter(|ratio| ratio.is_finite())
                .collect(),
        }
    }

    /// Whether all of these ratios are less or greater than 1; `None` with too few runs to say.
    pub(crate) fn direction(&self) -> Option<Ordering> {
        let (least, greatest) = self.spread().filter(|_| self.len() >= MIN_RUNS)?;
        Some(if least > 1.0 {
            Ordering::Greater
        } else if greatest < 1.0 {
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
    fn series_differ_only_if_seven_runs_agree() {
        let of = |values: std::ops::Range<u8>| values.map(f64::from).collect::<Series>();
        let direction = |one, other| of(one).ratios(&of(other)).direction();
        let mixed: Series = [2.0, 3.0, 4.0, 3.5, 6.0, 7.0, 8.0].into_iter().collect();

        assert_eq!(direction(2..9, 1..8), Some(Ordering::Greater));
        assert_eq!(direction(1..8, 2..9), Some(Ordering::Less));
        assert_eq!(mixed.ratios(&of(1..8)).direction(), Some(Ordering::Equal));
        assert_eq!(direction(50..56, 1..8), None);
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
