//! `kvfs bench urlkey`: measures signing and verifying URLs.

use std::hint::black_box;

use anyhow::Result;
use domain::urlkey::{Presented, UrlKey, sign, verify};
use serde::Serialize;

use super::{Effort, Task, per_second, table};
use crate::session::Session;

const PATH: &[u8] = b"/v1/o/photos/2026/11/cat.jpg";
const EXPIRY: i64 = 4_102_444_800;

#[derive(Debug, Serialize)]
struct UrlKeyResult {
    op: &'static str,
    per_second: f64,
}

/// Measures signing a URL, and verifying it with the key that it names.
pub fn run(session: &mut Session<'_>, effort: Effort) -> Result<()> {
    let key = UrlKey {
        kid: "v1".into(),
        secret: vec![7; 32],
        primary: true,
        created_ms: 0,
    };

    let signature = sign(&key.secret, "GET", PATH, EXPIRY);
    let mut tasks = [
        Signing {
            key: &key,
            check: None,
        },
        Signing {
            key: &key,
            check: Some(&signature),
        },
    ];

    let speeds = per_second(&mut tasks, effort);
    let rows: Vec<_> = ["sign", "verify"]
        .into_iter()
        .zip(speeds)
        .map(|(op, speed)| UrlKeyResult {
            op,
            per_second: speed.round(),
        })
        .collect();

    session.show(&rows, |out, rows| {
        let head = ["op", "per second"].map(String::from).to_vec();
        let line = |row: &UrlKeyResult| vec![row.op.to_string(), format!("{:.0}", row.per_second)];
        table(
            out,
            &std::iter::once(head)
                .chain(rows.iter().map(line))
                .collect::<Vec<_>>(),
        )
    })
}

struct Signing<'a> {
    key: &'a UrlKey,
    check: Option<&'a str>,
}

impl Task for Signing<'_> {
    fn step(&mut self) -> u64 {
        let key = black_box(self.key);
        let path = black_box(PATH);

        match self.check {
            None => u64::from(!black_box(sign(&key.secret, "GET", path, EXPIRY)).is_empty()),
            Some(signature) => {
                let exp = EXPIRY.to_string();
                let presented = Presented {
                    sig: Some(signature),
                    exp: Some(&exp),
                    kid: Some(&key.kid),
                };
                u64::from(verify(std::slice::from_ref(key), "GET", path, &presented, 0).is_ok())
            }
        }
    }
}
