//! Encodes metrics for a scrape.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::exemplar::Exemplar;

use brama_histogram::Distribution;

/// Encodes the metrics of one group. Names are complete, with unit and `_total`, so that they can
/// be found in `docs/reference/metrics.md`.
pub(super) struct Encoder<'a>(DescriptorEncoder<'a>);

/// The value of a gauge or a counter.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Integer(u64),
    Float(f64),
}

macro_rules! numbers {
    ($($type:ty: $convert:expr,)*) => {
        $(impl From<$type> for Number {
            fn from(value: $type) -> Self {
                let convert: fn($type) -> Self = $convert;
                convert(value)
            }
        })*
    };
}

numbers! {
    u64: Self::Integer,
    usize: |value| Self::Integer(value as u64),
    u32: |value| Self::Integer(value.into()),
    bool: |value| Self::Integer(value.into()),
    f64: Self::Float,
    std::time::Duration: |value| Self::Float(value.as_secs_f64()),
}

/// The unit in which a histogram shows its integers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scale {
    /// Unchanged.
    One,
    /// Microseconds, converted to seconds.
    Micros,
}

impl Encoder<'_> {
    /// A gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Into<Number>) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        gauge(&mut metric, value.into())
    }

    /// A gauge with labels: one series for each row.
    pub(super) fn gauges<const N: usize, L: AsRef<str>, V: Into<Number>>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        rows: impl IntoIterator<Item = ([L; N], V)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (values, number) in rows {
            let labels = pairs(&labels, &values);
            gauge(&mut metric.encode_family(&labels.as_slice())?, number.into())?;
        }
        Ok(())
    }

    /// A counter without labels.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Into<Number>) -> fmt::Result {
        let name = counter_name(name);
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        counter(&mut metric, value.into())
    }

    /// A counter with labels: one series for each row.
    pub(super) fn counters<const N: usize, L: AsRef<str>, V: Into<Number>>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        rows: impl IntoIterator<Item = ([L; N], V)>,
    ) -> fmt::Result {
        let name = counter_name(name);
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (values, number) in rows {
            let labels = pairs(&labels, &values);
            counter(&mut metric.encode_family(&labels.as_slice())?, number.into())?;
        }
        Ok(())
    }

    /// A histogram without labels.
    pub(super) fn histogram(
        &mut self,
        name: &str,
        help: &str,
        scale: Scale,
        distribution: &Distribution,
    ) -> fmt::Result {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Histogram)?;
        histogram(&mut metric, scale, distribution)
    }

    /// A histogram with labels.
    pub(super) fn histograms<const N: usize, L: AsRef<str>>(
        &mut self,
        name: &str,
        help: &str,
        scale: Scale,
        labels: [&str; N],
        rows: impl IntoIterator<Item = ([L; N], Distribution)>,
    ) -> fmt::Result {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (values, distribution) in rows {
            let labels = pairs(&labels, &values);
            histogram(
                &mut metric.encode_family(&labels.as_slice())?,
                scale,
                &distribution,
            )?;
        }
        Ok(())
    }
}

/// The library adds `_total` where the format requires it.
fn counter_name(name: &str) -> &str {
    debug_assert!(name.ends_with("_total"), "{name} is a counter");
    name.strip_suffix("_total").unwrap_or(name)
}

fn pairs<'p, const N: usize, L: AsRef<str>>(
    names: &[&'p str; N],
    values: &'p [L; N],
) -> Vec<(&'p str, &'p str)> {
    names
        .iter()
        .copied()
        .zip(values.iter().map(AsRef::as_ref))
        .collect()
}

fn gauge(metric: &mut MetricEncoder<'_>, value: Number) -> fmt::Result {
    match value {
        // The library encodes integer gauges as `i64`.
        Number::Integer(value) => metric.encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX)),
        Number::Float(value) => metric.encode_gauge(&value),
    }
}

fn counter(metric: &mut MetricEncoder<'_>, value: Number) -> fmt::Result {
    let no_exemplar = None::<&Exemplar<NoLabelSet, f64>>;
    match value {
        Number::Integer(value) => metric.encode_counter(&value, no_exemplar),
        Number::Float(value) => metric.encode_counter(&value, no_exemplar),
    }
}

fn histogram(metric: &mut MetricEncoder<'_>, scale: Scale, distribution: &Distribution) -> fmt::Result {
    let shown = |value: u64| match scale {
        Scale::One => value as f64,
        Scale::Micros => value as f64 / 1e6,
    };
    let mut buckets: Vec<_> = distribution
        .buckets
        .iter()
        .map(|(bound, count)| (shown(*bound), *count))
        .collect();
    let within: u64 = distribution.buckets.iter().map(|(_, count)| count).sum();
    buckets.push((f64::INFINITY, distribution.count - within));
    metric.encode_histogram::<NoLabelSet>(shown(distribution.sum), distribution.count, &buckets, None)
}

/// A named group of metrics that the registry encodes at each scrape.
pub(super) struct MetricGroup<F>(pub(super) &'static str, pub(super) F);

impl<F> fmt::Debug for MetricGroup<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subject").field(&self.0).finish()
    }
}

impl<F: Fn(&mut Encoder<'_>) -> fmt::Result + Send + Sync + 'static> Collector for MetricGroup<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        (self.1)(&mut Encoder(encoder))
    }
}
