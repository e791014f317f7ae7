//! The variables that choose the sizes and the phases of a benchmark.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// Returns the number in a variable.
pub fn count(name: &str, default: u64) -> Result<u64> {
    let parsed = std::env::var(name).map_or(Ok(default), |text| text.parse());
    parsed.with_context(|| format!("{name} is not a number"))
}

/// Returns the length of one measurement.
pub fn length(default_seconds: u64) -> Result<Duration> {
    count("BENCH_SECONDS", default_seconds).map(Duration::from_secs)
}

/// Returns those of `all` that a variable lists with commas. Without it, returns all.
pub fn chosen(name: &str, all: &[&'static str]) -> Result<Vec<&'static str>> {
    let list = std::env::var(name).unwrap_or_else(|_| all.join(","));
    let words: Vec<_> = list.split(',').collect();
    let mut chosen = all.to_vec();
    chosen.retain(|word| words.contains(word));
    ensure!(
        chosen.len() == words.len(),
        "{name}: expected some of {all:?}"
    );
    Ok(chosen)
}
