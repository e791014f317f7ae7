//! Adds up the traffic of several servers.
//!
//! The servers end their periods at different moments, and their clocks differ. So periods are
//! matched by their age, and each sample is divided among the periods of the sum that it overlaps.
//! No request is counted twice.

use admin_api::traffic::{TrafficReport, TrafficSample};

use super::history::KEPT;
use super::measurements::{Measurement, Measurements};

/// Adds up the measurements, in the periods of the server that has measured for the longest time.
///
/// The sum ends with the last period that all servers have measured to its end. A later period
/// would lack the requests of some servers.
pub fn sum(mut servers: Vec<Measurements>) -> Option<TrafficReport> {
    let newest = servers
        .iter()
        .filter_map(|server| Some(Ages::of(server.samples.last()?, server.now_ms).end_ms));
    let complete_ms = newest.max().unwrap_or(0);

    // All full histories count as equally long, so that each sum has the same periods.
    servers.sort_by_key(|server| {
        let oldest = server.samples.first();
        oldest.map(|oldest| {
            let start_ms = Ages::of(oldest, server.now_ms).start_ms;
            start_ms.min(KEPT.as_millis() as u64)
        })
    });
    let mut total = servers.pop()?;
    let now_ms = total.now_ms;
    total
        .samples
        .retain(|period| Ages::of(period, now_ms).end_ms >= complete_ms);

    for period in &mut total.samples {
        add_overlapping(period, Ages::of(period, now_ms), &servers);
    }
    Some(total.into())
}

/// The times since the start and since the end of a period.
#[derive(Clone, Copy)]
struct Ages {
    start_ms: u64,
    end_ms: u64,
}

impl Ages {
    fn of(period: &Measurement, now_ms: u64) -> Self {
        let end_ms = now_ms.saturating_sub(period.sample.time_ms);
        let start_ms = end_ms.saturating_add((period.sample.seconds * 1e3).round() as u64);
        Self { start_ms, end_ms }
    }

    fn shared_seconds(self, other: Self) -> f64 {
        let start_ms = self.start_ms.min(other.start_ms);
        start_ms.saturating_sub(self.end_ms.max(other.end_ms)) as f64 / 1e3
    }
}

/// Adds the traffic that the servers have had during a period of this age.
fn add_overlapping(period: &mut Measurement, ages: Ages, servers: &[Measurements]) {
    let mut latencies = period.latencies();
    let own = &mut period.sample;
    for server in servers {
        for other in &server.samples {
            let seconds = ages.shared_seconds(Ages::of(other, server.now_ms));
            if seconds > 0.0 {
                add_rates(own, &other.sample, seconds / own.seconds);
                latencies.add(&other.latencies(), seconds / other.sample.seconds);
            }
        }
    }
    own.p50_seconds = latencies.percentile(0.5);
    own.p99_seconds = latencies.percentile(0.99);
}

fn add_rates(own: &mut TrafficSample, other: &TrafficSample, share: f64) {
    own.s3_requests_per_s += share * other.s3_requests_per_s;
    own.native_requests_per_s += share * other.native_requests_per_s;
    own.client_errors_per_s += share * other.client_errors_per_s;
    own.server_errors_per_s += share * other.server_errors_per_s;
    own.received_bytes_per_s += share * other.received_bytes_per_s;
    own.sent_bytes_per_s += share * other.sent_bytes_per_s;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use admin_api::traffic::Capacity;
    use bootstrap::metrics::Metrics;
    use serde_json::json;
    use tokio::time::Instant;

    use super::super::ByteCounters;
    use super::super::history::{History, PERIOD};
    use super::super::totals::Totals;
    use super::*;

    /// Returns measurements with one sample for each pair of an age in seconds and a rate.
    fn rates(now_ms: u64, samples: &[(u64, f64)]) -> Measurements {
        let measurement = |(age, rate): &(u64, f64)| Measurement {
            sample: TrafficSample {
                time_ms: now_ms - age * 1000,
                seconds: 10.0,
                s3_requests_per_s: *rate,
                ..TrafficSample::default()
            },
            latencies: None,
        };
        Measurements {
            now_ms,
            samples: samples.iter().map(measurement).collect(),
        }
    }

    /// Returns one period with the requests of each pair of a number and a time in milliseconds.
    fn served(requests: &[(u64, u64)]) -> Measurements {
        let metrics = Metrics::new();
        for &(count, ms) in requests {
            (0..count).for_each(|_| metrics.took("s3.GetObject", 200, Duration::from_millis(ms)));
        }
        let start = Instant::now();
        let mut history = History::new(start);
        let totals = Totals::read(&metrics, &ByteCounters::default());
        history.add(start + PERIOD, totals, Capacity::default());
        history.report(start + PERIOD, 100_000)
    }

    /// Sends the measurements to another server, with or without their histograms.
    fn sent(measurements: Measurements, has_histograms: bool) -> Measurements {
        let json = json!(measurements);
        let report: TrafficReport = serde_json::from_value(json.clone()).unwrap();
        serde_json::from_value(if has_histograms { json } else { json!(report) }).unwrap()
    }

    #[test]
    fn periods_are_matched_by_age_and_end_where_all_servers_have_measured() {
        let one = rates(100_000, &[(20, 1.0), (10, 1.0), (0, 1.0)]);
        let other = rates(900_000, &[(15, 10.0), (5, 20.0)]);
        let just_started = rates(5000, &[]);
        let samples = sum(vec![one, other, just_started]).unwrap().samples;
        let found: Vec<_> = samples
            .iter()
            .map(|sample| sample.s3_requests_per_s)
            .collect();
        assert_eq!(found, [6.0, 16.0]);
    }

    #[test]
    fn the_total_of_a_burst_rises_to_its_size_and_never_exceeds_it() {
        // Each server samples every 10 s. The second one has 500 requests in its period that ends
        // 31 s after the start of the first.
        let at = |now: u64, started: u64| {
            let ends = (started + 10..=now).step_by(10);
            let samples = ends.map(|end| (now - end, if end == 31 { 50.0 } else { 0.0 }));
            rates(1_000_000, &samples.collect::<Vec<_>>())
        };
        let totals: Vec<_> = (0..60)
            .map(|now| {
                let samples = sum(vec![at(now, 0), at(now, 1)]).unwrap().samples;
                let requests = samples.iter().map(|sample| sample.s3_requests_per_s * 10.0);
                requests.sum::<f64>().round() as u64
            })
            .collect();
        assert!(totals.is_sorted(), "{totals:?}");
        assert_eq!(totals.last(), Some(&500));
    }

    #[test]
    fn percentiles_are_those_of_all_requests_also_if_servers_send_no_histograms() {
        #[rustfmt::skip]
        let cases = [
            // case                  requests and their ms on one server, and on the other
            ("few slow requests",    vec![(170, 7)],               vec![(2, 175)]),
            ("few fast requests",    vec![(2, 0)],                 vec![(170, 175)]),
            ("an idle server",       vec![],                       vec![(90, 7), (10, 400)]),
            ("between two clusters", vec![(52, 0), (48, 400)],     vec![(20, 40)]),
            ("a median at a bound",  vec![(1, 7), (1, 400)],       vec![(2, 7)]),
            ("above the last bound", vec![(9, 60_000)],            vec![(1, 0)]),
        ];
        for (case, one, other) in cases {
            let all = served(&[&one[..], &other].concat())
                .samples
                .remove(0)
                .sample;
            for has_histograms in [[true, true], [true, false], [false, true], [false, false]] {
                let servers = vec![
                    sent(served(&one), has_histograms[0]),
                    sent(served(&other), has_histograms[1]),
                ];
                let found = sum(servers).unwrap().samples.remove(0);
                for (found, expected) in [
                    (found.p50_seconds, all.p50_seconds),
                    (found.p99_seconds, all.p99_seconds),
                ] {
                    let error = (found.unwrap() / expected.unwrap() - 1.0).abs();
                    assert!(error < 1e-6, "{case}, {has_histograms:?}: {found:?}");
                }
            }
        }
    }
}
