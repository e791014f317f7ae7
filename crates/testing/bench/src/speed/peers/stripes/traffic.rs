//! The phases in which clients fill the store, use it, and empty it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::report::{goal, number};

use super::clients::{Clients, Request, Tally};
use super::direct::SHORT_OBJECT;
use super::model::{Model, OBJECT, STRIPES_PER_OBJECT};
use crate::speed::peers::options::{count, length};

/// Number of objects between two lines of progress.
const STEP: u64 = 2500;

/// Uploads the objects that the store still lacks.
pub async fn fill(model: &mut Model) -> Result<()> {
    let (mut stored, wanted) = (model.objects()?, model.stripes.div_ceil(STRIPES_PER_OBJECT));
    if stored >= wanted {
        number("the store is already filled", format!("{stored} objects"));
        return Ok(());
    }
    model.run_with(&[]).await?;
    let (endpoint, mut all) = (model.endpoint(), Tally::default());
    while stored < wanted {
        let end = wanted.min(stored + STEP);
        let puts = Clients::new(Request::PutStripes, stored..end);
        let mut step = puts.run(&endpoint).await;
        let (stripes, mib) = (end * STRIPES_PER_OBJECT, model.table_mib()?);
        step.show(&format!(
            "puts up to {stripes} stripes, metadata of {mib} MiB"
        ));
        ensure!(step.succeeded() > step.errors, "most puts have failed");
        all.add(step);
        stored = end;
        model.set_objects(stored)?;
    }
    all.show("all puts");
    all.expect_no_stall("while the store fills");
    number("stripes in the metadata", model.counts().await?.stripes);
    model.show_memory()
}

/// Measures puts and gets of small objects.
pub async fn small(model: &mut Model) -> Result<()> {
    model.run_with(&[]).await?;
    let (endpoint, length) = (model.endpoint(), length(30)?);
    let (clients, before) = (Clients::small_puts()?, model.written_bytes()?);
    let mut puts = clients.run_for(&endpoint, length).await;
    puts.show("small puts");
    let each = (model.written_bytes()? - before) / puts.succeeded() as f64;
    number(
        "written to the device for each put",
        format!("{:.1} kB", each / 1e3),
    );
    model.compare_with_tenth("small puts", puts.per_second(), "a second", 0.8)?;

    let mut gets = clients.gets_of(&puts).run_for(&endpoint, length / 3).await;
    gets.show("small gets");
    model.show_memory()?;
    ensure!(puts.errors + gets.errors == 0, "requests have failed");
    Ok(())
}

/// Deletes three quarters of the objects, and waits until the metadata file has shrunk. One client
/// sends small puts all the time.
pub async fn delete(model: &mut Model) -> Result<()> {
    model.run_with(&[("KVFS_GC_DELAY", "1s")]).await?;
    let (endpoint, written) = (model.endpoint(), model.written_objects()?);
    let (objects, size) = match written {
        Some(objects) => (objects, SHORT_OBJECT),
        None => (model.objects()?, OBJECT),
    };
    let (kept, before) = (objects.div_ceil(4), model.table_mib()?);
    let stripes = model.counts().await?.stripes;
    number(
        "before the deletes",
        format!("{stripes} stripes, metadata of {before} MiB"),
    );
    if written.is_some() {
        model.set_written_objects(kept)?;
    } else {
        model.set_objects(kept)?;
    }

    let work = async {
        let deletes = Clients::new(Request::DeleteStripes(size), kept..objects);
        let mut deletes = deletes.run(&endpoint).await;
        deletes.show("deletes");
        let left = stripes.saturating_sub(deletes.succeeded() * STRIPES_PER_OBJECT);
        until_shrunk(model, left, before).await?;
        ensure!(deletes.errors == 0, "deletes have failed");
        Ok(())
    };
    let probe = Clients::small_puts()?.probing();
    let (mut puts, outcome) = probe.beside(&endpoint, work).await;
    puts.show("small puts of one client");
    puts.expect_no_stall("during the deletes");
    outcome?;
    model.show_memory()
}

/// Waits until only `left` stripes remain and the metadata file is a quarter smaller than it was
/// `before`, but at most for `BENCH_SHRINK_SECONDS`.
async fn until_shrunk(model: &Model, left: u64, before: u64) -> Result<()> {
    let limit = Duration::from_secs(count("BENCH_SHRINK_SECONDS", 600)?);
    let (begun, mut polls) = (Instant::now(), 0);
    loop {
        // A store that stalls may fail this request, which must not end the measurement.
        let stripes = model.counts().await.ok().map(|counts| counts.stripes);
        let mib = model.table_mib()?;
        let has_shrunk = mib * 4 <= before * 3;
        let is_collected = stripes.is_some_and(|stripes| stripes <= left + left / 100);
        let is_over = (has_shrunk && is_collected) || begun.elapsed() > limit;
        if let Some(stripes) = stripes.filter(|_| is_over || polls % 15 == 0) {
            let name = format!("{:.0?} after the deletes", begun.elapsed());
            number(&name, format!("{stripes} stripes, metadata of {mib} MiB"));
        }
        if is_over {
            let value = format!("{before} MiB, then {mib} MiB");
            goal("the metadata file", value, "a quarter smaller", has_shrunk);
            return Ok(());
        }
        polls += 1;
        // waits: between polls of the progress
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
