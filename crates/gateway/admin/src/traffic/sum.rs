//! Adds up the traffic of several servers.

use admin_api::traffic::{TrafficReport, TrafficSample};

/// Adds up the reports, using the sampling periods of the server with the most samples.
///
/// Samples are aligned by their age, because the servers' clocks differ. Each sample is divided
/// among the periods that it overlaps. Percentiles cannot be added, so the highest one is taken.
pub fn sum(mut reports: Vec<TrafficReport>) -> Option<TrafficReport> {
    reports.sort_by_key(|report| report.samples.len());
    let mut total = reports.pop()?;
    let age =
        |now_ms: u64, sample: &TrafficSample| now_ms.saturating_sub(sample.time_ms) as f64 / 1e3;
    for report in reports {
        for (nth, other) in report.samples.iter().rev().enumerate() {
            let start = age(report.now_ms, other) + other.seconds;
            // Extend the newest sample until now. Otherwise this server would be missing from the
            // last period of the sum, and each chart would end with a dip.
            let end = if nth == 0 {
                0.0
            } else {
                age(report.now_ms, other)
            };
            for own in &mut total.samples {
                let own_end = age(total.now_ms, own);
                let shared = start.min(own_end + own.seconds) - end.max(own_end);
                if shared > 0.0 {
                    add(own, other, shared / own.seconds);
                }
            }
        }
    }
    Some(total)
}

fn add(own: &mut TrafficSample, other: &TrafficSample, share: f64) {
    own.s3_requests_per_s += share * other.s3_requests_per_s;
    own.native_requests_per_s += share * other.native_requests_per_s;
    own.client_errors_per_s += share * other.client_errors_per_s;
    own.server_errors_per_s += share * other.server_errors_per_s;
    own.received_bytes_per_s += share * other.received_bytes_per_s;
    own.sent_bytes_per_s += share * other.sent_bytes_per_s;
    let higher = |one: Option<f64>, other| one.into_iter().chain(other).reduce(f64::max);
    own.p50_seconds = higher(own.p50_seconds, other.p50_seconds);
    own.p99_seconds = higher(own.p99_seconds, other.p99_seconds);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a report with one sample for each pair of an age in seconds and a rate.
    fn report(now_ms: u64, samples: &[(u64, f64)]) -> TrafficReport {
        let sample = |(age, rate): &(u64, f64)| TrafficSample {
            time_ms: now_ms - age * 1000,
            seconds: 10.0,
            s3_requests_per_s: *rate,
            ..TrafficSample::default()
        };
        TrafficReport {
            now_ms,
            samples: samples.iter().map(sample).collect(),
            unreachable: Vec::new(),
        }
    }

    #[test]
    fn periods_are_matched_by_age_and_not_by_clock() {
        let one = report(100_000, &[(20, 1.0), (10, 1.0), (0, 1.0)]);
        let other = report(900_000, &[(15, 10.0), (5, 20.0)]);
        let samples = sum(vec![one, other]).unwrap().samples;
        let rates: Vec<_> = samples
            .iter()
            .map(|sample| sample.s3_requests_per_s)
            .collect();
        assert_eq!(rates, [6.0, 16.0, 21.0]);
    }
}
