//! The phase that measures `kvfs backup`, with a directory as its target.

use std::fs::File;
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use harness::measure::median;
use harness::report::{goal, number};
use tokio::process::Command;

use super::model::{Model, OBJECT};
use crate::speed::peers::cost::peak_mib;
use crate::speed::peers::kept::each_once;
use crate::speed::peers::load::{BUCKET, Operation, key};

/// The goal for the peak memory of each command.
const MOST_MIB: u64 = 256;

/// Number of backups after one put. Each is so short that one slow sync would distort it.
const ROUNDS: u32 = 3;

/// Measures the first backup, backups after one small put, and the extraction of one object.
pub async fn run(model: &mut Model) -> Result<()> {
    model.run_with(&[]).await?;
    let (server, key_file) = (&model.machines[0], model.home.join("key"));
    if !key_file.exists() {
        let key = server.kvfs(&["backup", "add", "far"]).await?;
        std::fs::write(key_file, key.to_string())?;
    }
    let once = format!("run target --once --from http://{}", server.address);
    let first = if model.home.join("target").exists() {
        "backup of the changes since the last run"
    } else {
        "first backup"
    };
    measure(model, first, &once).await?;
    model.show_memory()?;

    let mut rounds = Vec::new();
    for round in 1..=ROUNDS {
        let object = UNIX_EPOCH.elapsed()?.as_micros() as u64;
        let put = each_once(Operation::Put, object..object + 1, 1);
        put.run(&model.endpoint()).await?;
        let name = format!("backup after one put, round {round}");
        rounds.push(measure(model, &name, &once).await?);
    }
    let seconds = median(&mut rounds);
    number("backup after one put, median", format!("{seconds:.3}s"));
    model.compare_with_tenth("backup after one put", seconds, "s", 2.0)?;

    let get = format!(
        "get target {}/{} object --force",
        &BUCKET[1..],
        key(OBJECT, 0)
    );
    measure(model, "backup get", &get).await?;
    let length = model.home.join("object").metadata()?.len();
    ensure!(length == OBJECT, "the extracted object has {length} bytes");
    model.show_memory()
}

/// Runs a subcommand of `kvfs backup`, prints its time and its memory, and returns its seconds.
async fn measure(model: &Model, name: &str, line: &str) -> Result<f64> {
    let (log, temporary) = (model.home.join("backup.log"), model.home.join("tmp"));
    std::fs::create_dir_all(&temporary)?;
    let output = File::options().create(true).append(true).open(&log)?;
    let mut command = Command::new(&model.machines[0].binary);
    command
        .arg("backup")
        .args(line.split(' '))
        .args(["--key", "key"])
        .current_dir(&model.home)
        .env_clear()
        .env("HOME", &model.home)
        .env("TMPDIR", temporary)
        .stdout(output.try_clone()?)
        .stderr(output)
        .kill_on_drop(true);

    let begun = Instant::now();
    let mib = peak_mib(&mut command).await;
    let mib = mib.with_context(|| format!("{name}, whose output is in {}", log.display()))?;
    let took = begun.elapsed();
    number(name, format!("{took:.2?}"));
    let most = format!("at most {MOST_MIB}");
    goal(
        &format!("memory of the {name}, MiB"),
        mib,
        most,
        mib <= MOST_MIB,
    );
    Ok(took.as_secs_f64())
}
