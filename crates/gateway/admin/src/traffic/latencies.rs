//! A histogram of the times until responses began.
//!
//! Percentiles cannot be added, but histograms can. So each server keeps the histogram of each
//! period, and the percentiles of all servers are computed from the sum of their histograms.

use bootstrap::metrics::BUCKET_SECONDS;
use serde::{Deserialize, Serialize};

/// The maximum share of the requests that an estimate puts into the bucket of the median, if the
/// 99th percentile is in a later bucket. It must be below 0.99.
const MAX_SHARE_OF_MEDIAN: f64 = 0.98;

/// The number of requests in each bucket of [`BUCKET_SECONDS`]. The numbers have fractions if a
/// period was divided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Latencies(pub [f64; BUCKET_SECONDS.len()]);

impl Latencies {
    /// Estimates the histogram of `requests` from two of its percentiles, in seconds.
    ///
    /// The median's place within its bucket tells how full that bucket is. The other requests go
    /// into the bucket of the 99th percentile.
    pub fn estimate(requests: f64, p50: f64, p99: f64) -> Self {
        let median = bucket_of(p50);
        let (lower, upper) = bounds(median);
        let share = if p50 > lower {
            (0.5 * (upper - lower) / (p50 - lower)).min(MAX_SHARE_OF_MEDIAN)
        } else {
            MAX_SHARE_OF_MEDIAN
        };

        let mut latencies = Self::default();
        latencies.0[median] += share * requests;
        latencies.0[bucket_of(p99)] += (1.0 - share) * requests;
        latencies
    }

    /// Adds `factor` times the requests of `other`.
    pub fn add(&mut self, other: &Self, factor: f64) {
        for (count, more) in self.0.iter_mut().zip(other.0) {
            *count = (*count + factor * more).max(0.0);
        }
    }

    /// Returns the seconds within which `share` of the responses began, or `None` without requests.
    ///
    /// Like `histogram_quantile` of Prometheus, it assumes that the times within a bucket are
    /// spread evenly, and returns the highest bound for times above it.
    pub fn percentile(&self, share: f64) -> Option<f64> {
        let mut rank = share * self.0.iter().sum::<f64>();
        for (nth, count) in self.0.into_iter().enumerate() {
            if count > 0.0 && count >= rank {
                let (lower, upper) = bounds(nth);
                return Some(lower + (upper - lower) * rank / count);
            }
            rank -= count;
        }
        None
    }
}

/// Returns the bucket in which [`Latencies::percentile`] has found this time.
fn bucket_of(seconds: f64) -> usize {
    let last = BUCKET_SECONDS.len() - 1;
    if seconds >= bounds(last).0 {
        return last;
    }
    // A percentile at the upper bound of its bucket can exceed the bound by a rounding error.
    BUCKET_SECONDS.partition_point(|bound| bound + 1e-9 < seconds)
}

/// Returns the lower and the upper bound of a bucket. The last bucket has no upper bound, so it
/// gets its lower bound twice.
fn bounds(nth: usize) -> (f64, f64) {
    let lower = nth
        .checked_sub(1)
        .map_or(0.0, |below| BUCKET_SECONDS[below]);
    let upper = BUCKET_SECONDS[nth];
    (lower, if upper.is_finite() { upper } else { lower })
}
