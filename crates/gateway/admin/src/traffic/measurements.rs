//! The traffic of one gateway, in the form in which servers send it to each other.

use admin_api::traffic::{TrafficReport, TrafficSample};
use serde::{Deserialize, Serialize};

use super::latencies::Latencies;

/// A [`TrafficReport`] whose samples have histograms. Each of the two types can be read from the
/// JSON of the other.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Measurements {
    /// The wall clock of the gateway, in milliseconds since 1970.
    pub now_ms: u64,
    /// Oldest first.
    pub samples: Vec<Measurement>,
}

/// The traffic of one period.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Measurement {
    #[serde(flatten)]
    pub sample: TrafficSample,
    /// `None` if the server has release 0.9.0, which sends only percentiles.
    pub latencies: Option<Latencies>,
}

impl Measurement {
    /// Returns the histogram, or else an estimate of it.
    pub fn latencies(&self) -> Latencies {
        let sample = &self.sample;
        let requests = (sample.s3_requests_per_s + sample.native_requests_per_s) * sample.seconds;
        match (self.latencies, sample.p50_seconds.zip(sample.p99_seconds)) {
            (Some(latencies), _) => latencies,
            (None, Some((p50, p99))) => Latencies::estimate(requests, p50, p99),
            (None, None) => Latencies::default(),
        }
    }
}

impl From<Measurements> for TrafficReport {
    fn from(measurements: Measurements) -> Self {
        let samples = measurements.samples.into_iter();
        Self {
            now_ms: measurements.now_ms,
            samples: samples.map(|measurement| measurement.sample).collect(),
            unreachable: Vec::new(),
        }
    }
}
