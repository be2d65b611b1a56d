//! One metric with all its time series, and how it is written.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, MetricEncoder, prometheus_text::encode},
    metrics::MetricType,
    registry::Registry,
};

/// The ending of a counter's name, which the encoder adds by itself.
const COUNTER_ENDING: &str = "_total";

/// The names and values of a time series' labels.
type Labels = Vec<(&'static str, String)>;

/// A value at the time of the request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value {
    Whole(u64),
    Real(f64),
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Whole(number)
    }
}

impl From<bool> for Value {
    fn from(is: bool) -> Self {
        Self::Whole(is.into())
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Real(number)
    }
}

#[derive(Debug)]
pub(crate) struct Family {
    /// Its whole name; `_total` at its end makes it a counter, else it is a gauge.
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    pub(crate) series: Vec<(Labels, Value)>,
}

impl Family {
    pub(crate) fn new(name: &'static str, help: &'static str) -> Self {
        Self {
            name,
            help,
            series: Vec::new(),
        }
    }

    /// A metric with one value.
    pub(crate) fn single(name: &'static str, help: &'static str, value: impl Into<Value>) -> Self {
        let mut family = Self::new(name, help);
        family.add([], value);
        family
    }

    /// A metric with a value for each value of one label.
    pub(crate) fn by<L: Into<String>, V: Into<Value>>(
        label: &'static str,
        name: &'static str,
        help: &'static str,
        values: impl IntoIterator<Item = (L, V)>,
    ) -> Self {
        let mut family = Self::new(name, help);
        for (of, value) in values {
            family.add([(label, of.into())], value);
        }
        family
    }

    pub(crate) fn add<const N: usize>(
        &mut self,
        labels: [(&'static str, String); N],
        value: impl Into<Value>,
    ) {
        self.series.push((labels.into(), value.into()));
    }

    fn write(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let counter = self.name.strip_suffix(COUNTER_ENDING);
        let (name, kind) = match counter {
            Some(name) => (name, MetricType::Counter),
            None => (self.name, MetricType::Gauge),
        };
        let mut metric = encoder.encode_descriptor(name, self.help, None, kind)?;
        for (labels, value) in &self.series {
            value.write(metric.encode_family(labels)?, kind)?;
        }
        Ok(())
    }
}

impl Value {
    fn write(self, mut encoder: MetricEncoder<'_>, kind: MetricType) -> fmt::Result {
        match (self, kind) {
            (Self::Whole(number), MetricType::Counter) => {
                encoder.encode_counter::<Labels, _, u64>(&number, None)
            }
            (Self::Real(number), MetricType::Counter) => {
                encoder.encode_counter::<Labels, _, u64>(&number, None)
            }
            (Self::Whole(number), _) => encoder.encode_gauge(&number),
            (Self::Real(number), _) => encoder.encode_gauge(&number),
        }
    }
}

#[derive(Debug)]
struct Families(Vec<Family>);

impl Collector for Families {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut present = self.0.iter().filter(|family| !family.series.is_empty());
        present.try_for_each(|family| family.write(&mut encoder))
    }
}

/// Prometheus' text format, version 0.0.4. Leaves out metrics without series.
pub(crate) fn text(families: Vec<Family>) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Families(families)));
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_and_gauges_with_escaped_labels() {
        let by_name = [("a \"b\"\\\nc", 7_u64), ("d", 0)];
        let families = vec![
            Family::by(
                "name",
                "overlay_things_total",
                "Things that were seen",
                by_name,
            ),
            Family::single("overlay_age_seconds", "Its age", 1.5),
            Family::new("overlay_missing", "Nobody has one"),
        ];

        let written = text(families).unwrap();

        let expected = concat!(
            "# HELP overlay_things_total Things that were seen\n",
            "# TYPE overlay_things_total counter\n",
            "overlay_things_total{name=\"a \\\"b\\\"\\\\\\nc\"} 7\n",
            "overlay_things_total{name=\"d\"} 0\n",
            "# HELP overlay_age_seconds Its age\n",
            "# TYPE overlay_age_seconds gauge\n",
            "overlay_age_seconds 1.5\n",
        );
        assert_eq!(written, expected);
    }
}
