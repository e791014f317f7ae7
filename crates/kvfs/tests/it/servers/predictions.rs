//! Stops each server in turn under load, and compares what clients see with `kvfs cluster check`.

use admin_api::status::servers::Check;
use anyhow::{Result, ensure};
use client::s3::S3Path;
use demos::net;
use futures_util::future::try_join_all;
use harness::report::number;
use harness::{Machine, Scale, Servers, scenario};
use http::{HeaderMap, Method, StatusCode};

use super::contents::{BUCKET, check, get, put};
use crate::s3_load::S3Load;

/// Servers, and what must work without each of them in turn: both, only reads, or nothing.
struct Shape {
    name: &'static str,
    disks: usize,
    redundancy: &'static str,
    has_racks: bool,
    expected: &'static [&'static str],
}

const PLAIN: Shape = Shape {
    name: "3×1",
    disks: 1,
    redundancy: "",
    has_racks: false,
    expected: &["both"; 3],
};

const SHAPES: [Shape; 6] = [
    Shape {
        name: "3×2 with 4+2",
        disks: 2,
        redundancy: "4+2",
        ..PLAIN
    },
    Shape {
        name: "1×2",
        disks: 2,
        expected: &["nothing"],
        ..PLAIN
    },
    Shape {
        name: "2×1",
        expected: &["nothing", "reads"],
        ..PLAIN
    },
    Shape {
        name: "2×2",
        disks: 2,
        expected: &["nothing", "both"],
        ..PLAIN
    },
    PLAIN,
    Shape {
        name: "three racks of two",
        has_racks: true,
        expected: &["both"; 6],
        ..PLAIN
    },
];

#[test]
fn cluster_check_predicts_the_effect_of_a_stop() {
    scenario::run_isolated(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn cluster_check_predicts_the_effect_of_a_stop_soak() {
    scenario::run_isolated(&[], run(Scale::Soak));
}

/// Runs inside of a network namespace, and gives each server another one.
async fn run(scale: Scale) -> Result<()> {
    net::create_bridge()?;
    for shape in &SHAPES[..if scale.is_small() { 1 } else { SHAPES.len() }] {
        let mut servers = start(shape).await?;
        put(&servers[0], 0..20).await?;
        let mut load = S3Load::start(servers.s3_clients(), 1).await?;

        let single = shape
            .expected
            .iter()
            .enumerate()
            .map(|(nth, expected)| (vec![nth], *expected));
        let racks = (0..3)
            .filter(|_| shape.has_racks)
            .map(|rack| (vec![2 * rack, 2 * rack + 1], "both"));
        for (stopping, expected) in
            single
                .chain(racks)
                .take(if scale.is_small() { 1 } else { usize::MAX })
        {
            load.go_on(5).await?;
            let predicted = predict(&servers, &stopping, expected).await?;
            stop_and_compare(&mut servers, &stopping, &predicted).await?;
            if predicted.may_stop {
                load.go_on(10).await?;
            }
            load.throttled(servers.start()).await?;
            number(
                &format!(
                    "{} without {}, as predicted",
                    shape.name,
                    predicted.without.join(",")
                ),
                expected,
            );
        }
        load.check().await?;
    }
    Ok(())
}

async fn start(shape: &Shape) -> Result<Servers> {
    let mut servers = Servers::new(shape.expected.len(), shape.disks)?;
    servers.set("KVFS_REDUNDANCY", shape.redundancy);
    let mut join = Vec::new();
    for (nth, machine) in servers.iter_mut().enumerate() {
        machine.move_to_network(nth);
        join.push(machine.cluster_address.clone());
        if shape.has_racks {
            // The servers join rack by rack, so the first rack has two Raft voters at first.
            machine
                .set("KVFS_DOMAIN", &format!("rack{}", nth / 2))
                .set("KVFS_JOIN", &join.join(","));
            machine.start().await?;
        }
    }
    servers.set("KVFS_JOIN", &join.join(","));
    servers.start().await?;
    Ok(servers)
}

/// Waits until the check is certain, and says the best that the shape allows.
async fn predict(servers: &Servers, stopping: &[usize], expected: &str) -> Result<Check> {
    let names = stopping
        .iter()
        .map(|nth| servers[*nth].name())
        .collect::<Vec<_>>()
        .join(",");
    let first = &servers[stopping[0]];
    first
        .eventually(
            &format!("{expected} would work without {names}"),
            || async {
                let output = first
                    .run(&["cluster", "check", "--without", &names, "--json"])
                    .await?;
                let check: Check = serde_json::from_slice(&output.stdout)?;
                let (code, status) = match expected {
                    "both" => (0, StatusCode::OK),
                    "reads" => (10, StatusCode::PRECONDITION_FAILED),
                    _ => (11, StatusCode::PRECONDITION_FAILED),
                };
                ensure!(
                    output.status.code() == Some(code) && check.pending.is_none(),
                    "{check:?}"
                );
                ensure!(
                    first
                        .probe("/minio/health/cluster?maintenance=true")
                        .await?
                        .0
                        == status
                );
                Ok(check)
            },
        )
        .await
}

async fn stop_and_compare(
    servers: &mut Servers,
    stopping: &[usize],
    predicted: &Check,
) -> Result<()> {
    for nth in stopping {
        if nth.is_multiple_of(2) {
            servers[*nth].kill();
        } else {
            servers[*nth].stop().await?;
        }
    }

    // The clients of a single server have no other one.
    let asked = servers
        .iter()
        .filter(|server| server.process.is_some() || servers.len() == 1);
    try_join_all(asked.map(|machine| async move {
        if predicted.failure_forecast.can_read {
            check(machine, 0..20).await?;
        } else {
            ensure!(
                get(&machine.s3(), 0).await.is_err(),
                "a read works after all"
            );
        }
        for size in [100, 500_000] {
            let write = || write(machine, &predicted.without, size);
            if predicted.failure_forecast.can_write {
                machine.eventually("a put succeeds", write).await?;
            } else {
                ensure!(write().await.is_err(), "a put works after all");
            }
        }
        Ok(())
    }))
    .await
    .map(drop)
}

/// Puts bytes that the store does not have yet.
async fn write(machine: &Machine, without: &[String], size: usize) -> Result<()> {
    let key = format!("{} without {}", machine.name(), without.concat());
    let target = S3Path {
        bucket: BUCKET,
        key: key.as_bytes(),
        query: &[],
    };
    machine
        .s3()
        .send_request(
            Method::PUT,
            target,
            HeaderMap::new(),
            crate::support::noise(size, domain::Crc32c::of(key.as_bytes()).0.into()),
        )
        .await?;
    Ok(())
}
