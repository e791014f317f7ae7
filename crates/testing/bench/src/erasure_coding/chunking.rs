//! The speed of content-defined chunking.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::binary;
use harness::report::goal;
use serde_json::Value;

/// Compares the results of `kvfs bench chunking` with their goals.
pub fn speed() -> Result<()> {
    let arguments = ["bench", "chunking", "--run-ms", "1000", "--output", "json"];
    let output = Command::new(binary()?)
        .args(arguments)
        .output()
        .context("running kvfs bench chunking")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let rows: Vec<Value> =
        serde_json::from_slice(&output.stdout).context("reading what the bench says")?;
    for (op, promised) in [("cdc scan", 2.0), ("cdc stream", 0.9)] {
        let row = rows
            .iter()
            .find(|row| row["op"] == op)
            .with_context(|| format!("there is no row {op}"))?;
        ensure!(
            row["chunks"] == 20,
            "{op}: {} chunks, the golden vectors have 20",
            row["chunks"]
        );
        let speed = row["mib_per_s"].as_f64().unwrap_or(0.0) * f64::from(1 << 20) / 1e9;
        goal(
            op,
            format!("{speed:.2} GB/s on one core"),
            format!("{promised} GB/s"),
            speed >= promised,
        );
    }

    Ok(())
}
