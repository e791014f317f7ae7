//! Crashes of the files that small chunks share, and defects in their code.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::planted::{self, Defect, Tests};
use crate::report::{at_most, number};

/// Number of crashes.
const CRASHES: u64 = 100_000;

const TESTS: Tests = Tests {
    package: "dn",
    filter: "segments::",
};

const DEFECTS: [Defect; 11] = [
    Defect {
        name: "a batch is acknowledged before it is synced",
        file: "crates/dn/src/segments/mod.rs",
        right: "open.file.sync_data().map_err(DiskError::Sync)?;",
        wrong: "",
    },
    Defect {
        name: "the name of a new segment is not synced",
        file: "crates/dn/src/segments/mod.rs",
        right: "names.sync().map_err(DiskError::Sync)?;",
        wrong: "",
    },
    Defect {
        name: "the removal of a segment is not synced",
        file: "crates/dn/src/segments/compact.rs",
        right: "names.sync().map_err(DiskError::Sync)?;",
        wrong: "",
    },
    Defect {
        name: "a start does not sync what the last process wrote",
        file: "crates/dn/src/segments/mod.rs",
        right: "file.sync_data().map_err(DiskError::Sync)?;\n            // If this fails",
        wrong: "// If this fails",
    },
    Defect {
        name: "a start reads from memory what could not be synced",
        file: "crates/dn/src/segments/mod.rs",
        right: "let _ = disk.drop_cache(&path);",
        wrong: "",
    },
    Defect {
        name: "a chunk counts although only a part was written",
        file: "crates/dn/src/segments/format.rs",
        right: " && data.crc == read(file, at, data.length)?.1",
        wrong: "",
    },
    Defect {
        name: "the bytes of a chunk are taken for a batch",
        file: "crates/dn/src/segments/format.rs",
        right: "salt.is_none_or(|salt| salt == batch.table.salt)",
        wrong: "salt.is_none_or(|salt| salt == batch.table.salt || true)",
    },
    Defect {
        name: "compaction forgets deletes",
        file: "crates/dn/src/segments/index.rs",
        right: "old.deleted_in == Some(segment) && old.records > copies",
        wrong: "old.records == u32::MAX",
    },
    Defect {
        name: "overwritten records are not counted",
        file: "crates/dn/src/segments/index.rs",
        right: "self.old.entry(id).or_default().records += 1;",
        wrong: "self.old.entry(id).or_default();",
    },
    Defect {
        name: "the numbers of batches begin again after a start",
        file: "crates/dn/src/segments/mod.rs",
        right: "            last_batch,\n            ..Writer::default()",
        wrong: "            last_batch: 0,\n            ..Writer::default()",
    },
    Defect {
        name: "a node writes on after a failed sync",
        file: "crates/dn/src/segments/mod.rs",
        right: "            writer.failure = Some(error.to_string());",
        wrong: "",
    },
];

/// Runs the section in the root of the repository.
pub fn run(_quick: bool) -> Result<()> {
    crash()?;
    planted::find(&DEFECTS, &TESTS)
}

/// Crashes random workloads before each change of the disk, and measures the space of overwrites.
fn crash() -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["test", "--workspace", "--lib", "--locked"])
        .args([TESTS.filter, "--", "--show-output"])
        .env("KVFS_CRASHES", CRASHES.to_string())
        .output()
        .context("running cargo test")?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let before = |unit: &str| {
        let value = text.lines().find_map(|line| line.strip_suffix(unit));
        value.with_context(|| format!("the tests printed no line that ends with {unit:?}"))
    };
    let crashes: u64 = before(" crashes")?.parse()?;
    ensure!(crashes >= CRASHES, "there were only {crashes} crashes");
    number("crashes without a lost, wrong or returned chunk", crashes);

    let space: f64 = before(" times the live data")?.parse()?;
    let name = "space for each live byte, under steady overwriting";
    at_most(name, space, 1.3, "times")
}
