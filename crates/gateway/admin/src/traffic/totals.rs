//! Reads the counters of clients' requests from the metrics.

use bootstrap::metrics::{Histogram, Metrics, Outcome};

use super::bodies::ByteCounters;
use super::latencies::Latencies;

/// The counts of a gateway for S3 and the native API. Administration, health checks and the
/// requests between processes are left out.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Totals {
    /// Includes IAM and STS.
    pub s3_requests: u64,
    pub native_requests: u64,
    /// Responses with a status 4xx.
    pub client_errors: u64,
    /// Responses with a status 5xx.
    pub server_errors: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub latencies: Latencies,
}

impl Totals {
    /// Returns the counts since the start of the process.
    pub fn read(metrics: &Metrics, bytes: &ByteCounters) -> Self {
        let mut totals = Self {
            received_bytes: bytes.received.total(),
            sent_bytes: bytes.sent.total(),
            ..Self::default()
        };
        for (outcome, histogram) in metrics.requests() {
            totals.add(outcome, &histogram);
        }
        totals
    }

    /// Returns what was counted after `earlier`. No difference is below 0.
    pub fn since(&self, earlier: &Self) -> Self {
        let more = |count: fn(&Self) -> u64| count(self).saturating_sub(count(earlier));
        let mut latencies = self.latencies;
        latencies.add(&earlier.latencies, -1.0);
        Self {
            s3_requests: more(|totals| totals.s3_requests),
            native_requests: more(|totals| totals.native_requests),
            client_errors: more(|totals| totals.client_errors),
            server_errors: more(|totals| totals.server_errors),
            received_bytes: more(|totals| totals.received_bytes),
            sent_bytes: more(|totals| totals.sent_bytes),
            latencies,
        }
    }

    fn add(&mut self, outcome: Outcome, histogram: &Histogram) {
        let requests = match outcome.operation.split_once('.') {
            Some(("s3" | "iam" | "sts", _)) => &mut self.s3_requests,
            Some(("object" | "bucket", _)) => &mut self.native_requests,
            _ => return,
        };

        let latencies = Latencies(histogram.counts.map(|count| count as f64));
        self.latencies.add(&latencies, 1.0);

        let count: u64 = histogram.counts.iter().sum();
        *requests += count;
        match outcome.status {
            "4xx" => self.client_errors += count,
            "5xx" => self.server_errors += count,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Records `count` requests of `ms` milliseconds each, and returns the new totals.
    fn record(metrics: &Metrics, requests: &[(u64, u64)]) -> Totals {
        for &(count, ms) in requests {
            (0..count).for_each(|_| metrics.took("s3.GetObject", 200, Duration::from_millis(ms)));
        }
        Totals::read(metrics, &ByteCounters::default())
    }

    #[test]
    fn only_requests_of_clients_are_counted() {
        let metrics = Metrics::new();
        for (operation, status) in [
            ("s3.GetObject", 200),
            ("s3.GetObject", 404),
            ("s3.PutObject", 503),
            ("sts.AssumeRole", 200),
            ("object.put", 201),
            ("bucket.get", 403),
            ("admin", 401),
            ("chunk.put", 500),
            ("health", 503),
            ("console", 200),
        ] {
            metrics.took(operation, status, Duration::ZERO);
        }
        let totals = record(&metrics, &[]);
        assert_eq!((totals.s3_requests, totals.native_requests), (4, 2));
        assert_eq!((totals.client_errors, totals.server_errors), (2, 1));
        assert_eq!(totals.latencies.0[0], 6.0);
    }

    #[test]
    fn percentiles_are_interpolated_within_buckets() {
        #[rustfmt::skip]
        let cases = [
            // case                  requests and their ms       median and 99 % in µs
            ("no requests",          vec![],                     None),
            ("the first bucket",     vec![(100, 0)],             Some((500, 990))),
            ("5 to 10 ms",           vec![(100, 7)],             Some((7500, 9950))),
            ("a slow tail",          vec![(98, 0), (2, 700)],    Some((510, 750_000))),
            ("above the last bound", vec![(1, 0), (9, 60_000)],  Some((30_000_000, 30_000_000))),
        ];
        for (case, requests, expected) in cases {
            let metrics = Metrics::new();
            // Slow requests of an earlier period must not count.
            let earlier = record(&metrics, &[(1000, 3000)]);
            let period = record(&metrics, &requests).since(&earlier);
            let micros = |share| {
                period
                    .latencies
                    .percentile(share)
                    .map(|seconds| (seconds * 1e6).round() as u64)
            };
            assert_eq!(micros(0.5).zip(micros(0.99)), expected, "{case}");
        }
    }

    #[test]
    fn lower_counters_give_no_traffic() {
        let earlier = record(&Metrics::new(), &[(5, 1)]);
        let period = record(&Metrics::new(), &[(2, 1)]).since(&earlier);
        assert_eq!(period.s3_requests, 0);
        assert_eq!(period.latencies.percentile(0.5), None);
    }
}
