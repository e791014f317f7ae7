//! `kvfs trace --summary`: adds requests up by user and by bucket, to show who causes the load.

use std::collections::BTreeMap;
use std::io::{self, Write};

use admin_api::trace::TracedRequest;
use domain::plural::counted;
use serde::Serialize;

use crate::output::Column::{Left, Right};
use crate::output::Table;

/// The sums over some requests.
#[derive(Debug, Serialize)]
pub struct Summary {
    requests: u64,
    /// The time between the first and the last response, in milliseconds.
    period_ms: u64,
    users: Vec<Group>,
    buckets: Vec<Group>,
}

/// The requests of one user, or to one bucket.
#[derive(Debug, Default, Serialize)]
struct Group {
    /// Empty for the requests without a valid signature, or without a bucket.
    name: String,
    requests: u64,
    errors: u64,
    total_ms: f64,
    max_ms: f64,
}

impl Summary {
    /// Adds the requests up.
    pub fn of(requests: &[TracedRequest]) -> Self {
        let times = requests.iter().map(|request| request.time_ms);
        let period = times.clone().max().zip(times.min());
        Self {
            requests: requests.len() as u64,
            period_ms: period.map_or(0, |(last, first)| last - first),
            users: group_by(requests, TracedRequest::caller),
            buckets: group_by(requests, |request| request.bucket.clone()),
        }
    }

    /// Writes a table of the users, and one of the buckets.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.requests == 0 {
            return writeln!(out, "0 requests");
        }
        let seconds = self.period_ms as f64 / 1000.0;
        let requests = counted(self.requests, "request");
        writeln!(out, "{requests} in {seconds:.1} s")?;
        write_table(out, "USER", &self.users)?;
        write_table(out, "BUCKET", &self.buckets)
    }
}

/// Returns a group for each name. The group whose requests took the longest in total comes first.
fn group_by(requests: &[TracedRequest], name_of: fn(&TracedRequest) -> String) -> Vec<Group> {
    let mut groups = BTreeMap::<String, Group>::new();
    for request in requests {
        let group = groups.entry(name_of(request)).or_default();
        group.requests += 1;
        // A batch delete has the status 200 even if it has failed.
        group.errors += u64::from(request.status >= 400 || request.error.is_some());
        group.total_ms += request.duration_ms;
        group.max_ms = group.max_ms.max(request.duration_ms);
    }

    let named = groups
        .into_iter()
        .map(|(name, group)| Group { name, ..group });
    let mut groups: Vec<_> = named.collect();
    groups.sort_by(|one, other| other.total_ms.total_cmp(&one.total_ms));
    groups
}

fn write_table(out: &mut dyn Write, title: &str, groups: &[Group]) -> io::Result<()> {
    let columns = [
        Left(title),
        Right("REQUESTS"),
        Right("ERRORS"),
        Right("TOTAL TIME"),
        Right("AVERAGE"),
        Right("SLOWEST"),
    ];
    let mut table = Table::new(&columns);
    for group in groups {
        let name = if group.name.is_empty() {
            "-"
        } else {
            &group.name
        };
        table.row(&[
            &name,
            &group.requests,
            &group.errors,
            &format!("{:.2} s", group.total_ms / 1000.0),
            &format!("{:.1} ms", group.total_ms / group.requests as f64),
            &format!("{:.1} ms", group.max_ms),
        ]);
    }
    writeln!(out)?;
    table.write(out)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn summary() -> Summary {
        let table = [
            (1000, "admin", "ann", "photos", 200, 10.0),
            (1500, "admin", "ann", "logs", 404, 30.0),
            (2000, "shop", "ann", "photos", 200, 500.0),
            (3500, "", "", "", 403, 1.0),
        ];
        let requests =
            table.map(
                |(time_ms, account, user, bucket, status, duration_ms)| TracedRequest {
                    time_ms,
                    account: account.into(),
                    user: user.into(),
                    bucket: bucket.into(),
                    status,
                    duration_ms,
                    ..TracedRequest::default()
                },
            );
        Summary::of(&requests)
    }

    #[test]
    fn requests_are_added_up_by_user_and_by_bucket() {
        let group = |name: &str, requests: u64, errors: u64, total_ms: f64, max_ms: f64| {
            json!({
                "name": name, "requests": requests, "errors": errors,
                "total_ms": total_ms, "max_ms": max_ms,
            })
        };
        let expected = json!({
            "requests": 4,
            "period_ms": 2500,
            "users": [
                group("shop/ann", 1, 0, 500.0, 500.0),
                group("ann", 2, 1, 40.0, 30.0),
                group("", 1, 1, 1.0, 1.0),
            ],
            "buckets": [
                group("photos", 2, 0, 510.0, 500.0),
                group("logs", 1, 1, 30.0, 30.0),
                group("", 1, 1, 1.0, 1.0),
            ],
        });
        assert_eq!(serde_json::to_value(summary()).unwrap(), expected);
    }

    #[test]
    fn tables_begin_with_the_largest_total_time() {
        let text_of = |summary: Summary| {
            let mut text = Vec::new();
            summary.write(&mut text).unwrap();
            String::from_utf8(text).unwrap()
        };
        let expected = "\
4 requests in 2.5 s

USER      REQUESTS  ERRORS  TOTAL TIME   AVERAGE   SLOWEST
shop/ann         1       0      0.50 s  500.0 ms  500.0 ms
ann              2       1      0.04 s   20.0 ms   30.0 ms
-                1       1      0.00 s    1.0 ms    1.0 ms

BUCKET  REQUESTS  ERRORS  TOTAL TIME   AVERAGE   SLOWEST
photos         2       0      0.51 s  255.0 ms  500.0 ms
logs           1       1      0.03 s   30.0 ms   30.0 ms
-              1       1      0.00 s    1.0 ms    1.0 ms
";
        assert_eq!(text_of(summary()), expected);
        assert_eq!(text_of(Summary::of(&[])), "0 requests\n");
    }
}
