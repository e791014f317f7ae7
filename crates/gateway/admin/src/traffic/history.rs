//! A gateway's traffic samples of the last hour, and their form in JSON for the charts of the web
//! console.

use std::collections::VecDeque;
use std::time::Duration;

use admin_api::traffic::{Capacity, TrafficSample};
use tokio::time::Instant;

use super::measurements::{Measurement, Measurements};
use super::totals::Totals;

/// The time between two samples. With this period, an hour has about one sample for each pixel of a
/// chart's width.
pub const PERIOD: Duration = Duration::from_secs(10);

/// The time for which a sample is shown.
pub const KEPT: Duration = Duration::from_secs(3600);

/// Maximum number of samples in memory. They take about 100 KiB.
const MAX_SAMPLES: usize = (KEPT.as_secs() / PERIOD.as_secs()) as usize;

/// A ring of samples. Their times are monotonic, so a step of the wall clock changes no rate.
pub struct History {
    /// Each sample with the end of its period, oldest first.
    samples: VecDeque<(Instant, Measurement)>,
    /// The start of the current period, and the totals at that time.
    last: (Instant, Totals),
}

impl History {
    /// Creates the history of a gateway whose counters are 0 at `start`.
    pub fn new(start: Instant) -> Self {
        Self {
            samples: VecDeque::with_capacity(MAX_SAMPLES),
            last: (start, Totals::default()),
        }
    }

    /// Ends the current period at `now`, and adds its sample. If no time has passed, no rates can
    /// be computed, so the period continues.
    pub fn add(&mut self, now: Instant, totals: Totals, capacity: Capacity) {
        let (start, earlier) = &self.last;
        if now <= *start {
            return;
        }
        let seconds = (now - *start).as_secs_f64();
        let period = totals.since(earlier);
        let rate = |count: u64| count as f64 / seconds;
        let sample = TrafficSample {
            // `report` fills in the wall-clock time.
            time_ms: 0,
            seconds,
            s3_requests_per_s: rate(period.s3_requests),
            native_requests_per_s: rate(period.native_requests),
            client_errors_per_s: rate(period.client_errors),
            server_errors_per_s: rate(period.server_errors),
            received_bytes_per_s: rate(period.received_bytes),
            sent_bytes_per_s: rate(period.sent_bytes),
            p50_seconds: period.latencies.percentile(0.5),
            p99_seconds: period.latencies.percentile(0.99),
            capacity,
        };

        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        let latencies = Some(period.latencies);
        self.samples
            .push_back((now, Measurement { sample, latencies }));
        self.last = (now, totals);
    }

    /// Returns the samples of the hour before `now`, at which the wall clock shows `now_ms`.
    pub fn report(&self, now: Instant, now_ms: u64) -> Measurements {
        let recent = self.samples.iter().filter(|(end, _)| now - *end <= KEPT);
        let samples = recent.map(|(end, measurement)| {
            let mut dated = measurement.clone();
            dated.sample.time_ms = now_ms.saturating_sub((now - *end).as_millis() as u64);
            dated
        });
        Measurements {
            now_ms,
            samples: samples.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use admin_api::traffic::TrafficReport;

    use super::*;

    /// Returns totals in which each counter is a different multiple of `count`.
    fn totals(count: u64) -> Totals {
        Totals {
            s3_requests: count,
            native_requests: 2 * count,
            client_errors: 3 * count,
            server_errors: 4 * count,
            received_bytes: 5 * count,
            sent_bytes: 6 * count,
            ..Totals::default()
        }
    }

    #[test]
    fn rates_use_the_real_length_of_a_period() {
        let start = Instant::now();
        let mut history = History::new(start);
        for (periods, count) in [(1, 100), (1, 150), (5, 300)] {
            history.add(start + periods * PERIOD, totals(count), Capacity::default());
        }
        let report = TrafficReport::from(history.report(start + 6 * PERIOD, 1_000_000));
        let rows = report.samples.iter().map(|sample| {
            let rates = [
                sample.s3_requests_per_s,
                sample.native_requests_per_s,
                sample.client_errors_per_s,
                sample.server_errors_per_s,
                sample.received_bytes_per_s,
                sample.sent_bytes_per_s,
            ];
            (sample.time_ms, sample.seconds, rates)
        });
        let expected = [
            (950_000, 10.0, [10.0, 20.0, 30.0, 40.0, 50.0, 60.0]),
            (990_000, 40.0, [5.0, 10.0, 15.0, 20.0, 25.0, 30.0]),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let start = Instant::now();
        let mut history = History::new(start);
        for nth in 1..=1000 {
            history.add(start + nth * PERIOD, totals(0), Capacity::default());
        }
        assert_eq!(history.samples.len(), 360);
        let report = TrafficReport::from(history.report(start + 1000 * PERIOD, 10_000_000));
        let times: Vec<_> = report.samples.iter().map(|sample| sample.time_ms).collect();
        assert_eq!((times[0], times[359]), (6_410_000, 10_000_000));

        // Samples also expire if no new ones replace them.
        assert_eq!(history.report(start + 1359 * PERIOD, 0).samples.len(), 2);
    }
}
