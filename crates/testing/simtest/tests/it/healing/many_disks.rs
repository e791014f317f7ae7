//! The rebuild of a lost disk gets faster with the number of disks, and moves no data through the
//! leader. All of it is simulated, so the times do not depend on the machine.

use anyhow::{Error, Result, ensure};
use harness::Scale;
use harness::report::{at_most, number};
use simtest::rebuild_run::Rebuild;

#[test]
fn rebuild_is_faster_with_more_disks() -> Result<()> {
    run(Scale::Test)
}

#[test]
#[ignore = "soak test"]
fn rebuild_is_faster_with_more_disks_soak() -> Result<()> {
    run(Scale::Soak)
}

fn run(scale: Scale) -> Result<()> {
    let (few, files, most) = if scale.is_small() {
        (5, 150, 0.5)
    } else {
        (12, 1000, 1.0 / 3.0)
    };
    let mut seconds = Vec::new();
    for disks in [few, 4 * few] {
        let rebuild = Rebuild {
            disks,
            files,
            are_connected: true,
        };
        let rebuilt = rebuild.run().map_err(Error::msg)?;
        let result = format!("{:.1?} for {} KiB", rebuilt.took, rebuilt.bytes >> 10);
        number(&format!("rebuild among {disks} disks"), result);
        ensure!(rebuilt.bytes > 0, "nothing was rebuilt");
        at_most(
            "passed through the leader",
            rebuilt.relayed_bytes,
            0,
            "bytes",
        )?;
        seconds.push(rebuilt.took.as_secs_f64());
    }
    let ratio = (seconds[1] / seconds[0] * 1000.0).ceil() / 1000.0;
    at_most("time with four times as many disks", ratio, most, "times")?;

    let cut_off = Rebuild {
        disks: 4,
        files: 40,
        are_connected: false,
    };
    let rebuilt = cut_off.run().map_err(Error::msg)?;
    let is_relayed = rebuilt.bytes > 0 && rebuilt.relayed_bytes == rebuilt.bytes;
    ensure!(
        is_relayed,
        "nodes that cannot reach each other: {rebuilt:?}"
    );
    Ok(())
}
