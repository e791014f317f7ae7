//! Declares metrics as a table. Each scrape takes one *sample* of some state, and each row has a
//! name, a help text, and a function that computes its value from that sample.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use platform::sync::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::{Labels, Metrics};

/// The name of a metric, its help text, and its value in a sample `T`.
pub type Row<T> = (&'static str, &'static str, Value<T>);

/// Values by label. The caller must limit the number of labels.
pub type ByLabel = BTreeMap<String, u64>;

/// The type of a metric, and the function that computes it.
pub enum Value<T> {
    /// A gauge. `None` means unknown, and is shown as -1, as in the older Go implementation of
    /// kvfs.
    Gauge(fn(&T) -> Option<u64>),
    /// A gauge for each value of the label with this name.
    Gauges(&'static str, fn(&T) -> ByLabel),
    /// A number that never falls. The name gets the suffix `_total`.
    Counter(fn(&T) -> u64),
    /// A counter for each value of the label with this name.
    Counters(&'static str, fn(&T) -> ByLabel),
    /// Like `Counters`, for sums of durations. The function returns microseconds, and the metric
    /// shows seconds.
    Seconds(&'static str, fn(&T) -> ByLabel),
}

impl Metrics {
    /// Registers the rows. Each scrape calls `sample` once, for all of them.
    pub fn table<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        rows: &'static [Row<T>],
        sample: impl Fn() -> F + Send + Sync + 'static,
    ) {
        let latest = Arc::new(Mutex::new(None));
        for (name, help, value) in rows {
            let sampled = Sampled {
                value,
                latest: latest.clone(),
            };
            self.0.registry.lock().register(*name, *help, sampled);
        }

        self.before_each_scrape(move || {
            let sampling = sample();
            let latest = latest.clone();
            async move {
                let sample = sampling.await;
                *latest.lock() = Some(sample);
            }
        });
    }
}

struct Sampled<T: 'static> {
    value: &'static Value<T>,
    latest: Arc<Mutex<Option<T>>>,
}

impl<T> EncodeMetric for Sampled<T> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        // A table that is registered during a scrape has no sample yet.
        let Some(sample) = &*self.latest.lock() else {
            return Ok(());
        };

        match self.value {
            Value::Gauge(of) => gauge(encoder, of(sample)),
            // Encode the empty label set, because scripts search for `name_total{}`.
            Value::Counter(of) => counter(encoder.encode_family(&Labels::new())?, of(sample)),
            Value::Gauges(label, of) => of(sample).into_iter().try_for_each(|(text, number)| {
                gauge(encoder.encode_family(&[(*label, text)])?, Some(number))
            }),
            Value::Counters(label, of) => of(sample).into_iter().try_for_each(|(text, number)| {
                counter(encoder.encode_family(&[(*label, text)])?, number)
            }),
            Value::Seconds(label, of) => of(sample).into_iter().try_for_each(|(text, micros)| {
                seconds(encoder.encode_family(&[(*label, text)])?, micros)
            }),
        }
    }

    fn metric_type(&self) -> MetricType {
        match self.value {
            Value::Gauge(_) | Value::Gauges(..) => MetricType::Gauge,
            Value::Counter(_) | Value::Counters(..) | Value::Seconds(..) => MetricType::Counter,
        }
    }
}

impl<T> fmt::Debug for Sampled<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.metric_type().fmt(f)
    }
}

fn gauge(mut encoder: MetricEncoder, number: Option<u64>) -> fmt::Result {
    encoder.encode_gauge(&number.map_or(-1, |number| i64::try_from(number).unwrap_or(i64::MAX)))
}

fn counter(mut encoder: MetricEncoder, number: u64) -> fmt::Result {
    encoder.encode_counter::<NoLabelSet, _, u64>(&number, None)
}

fn seconds(mut encoder: MetricEncoder, micros: u64) -> fmt::Result {
    encoder.encode_counter::<NoLabelSet, _, u64>(&(micros as f64 / 1e6), None)
}
