//! The latency histograms of requests. Unlike those of the Prometheus library, they can be read by
//! the process itself.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use platform::sync::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// Upper bounds of the latency buckets in seconds. They are the same as in the older Go
/// implementation of kvfs.
#[rustfmt::skip]
pub const BUCKET_SECONDS: [f64; 15] = [
    0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, f64::INFINITY,
];

/// The labels of a request. They are static strings, so that the lookup for each request does not
/// allocate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
pub struct Outcome {
    /// A name such as `s3.GetObject`.
    pub operation: &'static str,
    /// A class such as `2xx`.
    pub status: &'static str,
}

/// The times of the requests with one outcome.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// The number of requests in each bucket of [`BUCKET_SECONDS`]. Unlike in Prometheus, the
    /// counts are not cumulative.
    pub counts: [u64; BUCKET_SECONDS.len()],
    total_seconds: f64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Requests(Arc<Mutex<BTreeMap<Outcome, Histogram>>>);

impl Requests {
    pub fn observe(&self, outcome: Outcome, time: Duration) {
        let seconds = time.as_secs_f64();
        let bucket = BUCKET_SECONDS.partition_point(|bound| *bound < seconds);

        let mut all = self.0.lock();
        let histogram = all.entry(outcome).or_default();
        histogram.counts[bucket] += 1;
        histogram.total_seconds += seconds;
    }

    pub fn snapshot(&self) -> BTreeMap<Outcome, Histogram> {
        self.0.lock().clone()
    }
}

impl EncodeMetric for Requests {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        for (
            outcome,
            Histogram {
                counts,
                total_seconds,
            },
        ) in self.snapshot()
        {
            let buckets: Vec<_> = BUCKET_SECONDS.into_iter().zip(counts).collect();
            encoder
                .encode_family(&outcome)?
                .encode_histogram::<NoLabelSet>(
                    total_seconds,
                    counts.iter().sum(),
                    &buckets,
                    None,
                )?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
