//! The phases in which the store is down: a start after a kill, and a recovery of the metadata.

use std::time::Instant;

use anyhow::{Result, bail};
use harness::Machine;
use harness::report::number;

use super::model::{Model, POLL};
use crate::speed::peers::kept::limit;

/// The exit code of a command that the store has refused.
const REFUSED: i32 = 4;

/// The exit code of a command that could not reach the store.
const UNAVAILABLE: i32 = 5;

/// Kills all servers, and measures the time until the store serves again.
pub async fn start(model: &mut Model) -> Result<()> {
    model.run_with(&[]).await?;
    model.kill();
    let begun = Instant::now();
    model.spawn(&[])?;
    model.until_it_serves().await?;
    number("start after a kill", format!("{:.1?}", begun.elapsed()));
    model.show_memory()
}

/// Takes the data directories away, and measures the time until the recovered store serves.
pub async fn recovery(model: &mut Model) -> Result<()> {
    // Three voters keep no replicas of their log on the disks. So a kill would lose their last
    // changes, and no plan can prove that it is complete.
    let is_alone = model.machines.len() == 1;
    if !is_alone {
        model.stop().await;
    }
    model.kill();
    // The old directories stay until the recovery has succeeded, so that a store which took long
    // to fill can be saved after a failure.
    let aside = |machine: &Machine| machine.dir.with_extension("lost-data");
    for machine in &model.machines {
        std::fs::rename(machine.data_dir(), aside(machine))?;
    }

    let begun = Instant::now();
    model.spawn(&[])?;
    let serves = async {
        model.until_it_serves().await?;
        number(
            "time until the recovered store serves",
            format!("{:.1?}", begun.elapsed()),
        );
        model.show_memory()
    };
    tokio::try_join!(serves, recover(&model.machines[0], !is_alone))?;
    number(
        "time until the recovery has ended",
        format!("{:.1?}", begun.elapsed()),
    );
    model.show_memory()?;
    number("stripes in the metadata", model.counts().await?.stripes);
    for machine in &model.machines {
        std::fs::remove_dir_all(aside(machine))?;
    }
    Ok(())
}

/// Runs `kvfs cluster recover` as soon as the server accepts it.
async fn recover(machine: &Machine, is_forced: bool) -> Result<()> {
    let mut arguments = vec!["cluster", "recover"];
    arguments.extend(is_forced.then_some("--force"));
    let begun = Instant::now();
    loop {
        // The command finds the server through this file, which the server writes when it starts.
        if machine.admin_token().is_ok() {
            let output = machine.run(&arguments).await?;
            let text = String::from_utf8_lossy(&output.stdout) + "\n";
            let text = text + String::from_utf8_lossy(&output.stderr);
            std::fs::write(machine.dir.with_file_name("recovery.log"), &*text)?;
            match output.status.code() {
                Some(0) => return Ok(()),
                Some(UNAVAILABLE) => {}
                // A server that has recovered by itself has nothing left to recover.
                Some(REFUSED) if machine.probe("/readyz").await?.0.is_success() => return Ok(()),
                _ => bail!("kvfs {arguments:?} ended with {}: {text}", output.status),
            }
        }
        if begun.elapsed() > limit()? {
            bail!("the server does not accept a recovery");
        }
        // waits: for the server to start
        tokio::time::sleep(POLL).await;
    }
}
