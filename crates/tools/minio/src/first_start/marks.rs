//! The *marks*, which are named records in the metadata that track the copy of MinIO's drives (its
//! *volume*) into the store. They decide whether a server may start.
//!
//! `minio server --check` cannot open the metadata, so the file [`NOTE`] repeats the part of the
//! marks that it needs.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bootstrap::RealDisk;
use server::extension::Store;

use crate::volume::SYSTEM;

/// The environment variable with which the user accepts an outdated copy. Its value is the time of
/// MinIO's last write, so a variable that stays set does not also accept later runs of MinIO. The
/// value [`INCOMPLETE`] accepts an unfinished copy.
pub(crate) const KEEP: &str = "KVFS_IMPORT_KEEP";

const INCOMPLETE: &str = "incomplete";

/// `--prepare`, which copies objects while MinIO still runs, has started at least once.
pub(super) const PREPARED: &str = "import/prepared";

/// `--prepare` has finished. The mark's text has the counted contents of the volume at that time.
pub(super) const CAUGHT_UP: &str = "import/caught-up";

/// The copy has begun. The mark's text is the id of the volume. Releases before 0.6 left the text
/// empty, and had no [`SERVED`].
pub(super) const BEGUN: &str = "import/begun";

/// Clients may have used the incomplete copy.
pub(super) const SERVED: &str = "import/served";

/// The copy is complete. The mark's text is the time of MinIO's last write.
pub(super) const COMPLETE: &str = "import/complete";

/// The text of this mark is the id of the volume whose copy is complete.
pub(super) const VOLUME: &str = "import/volume";

/// A store with this mark refuses to start if MinIO has run since the copy. Older stores lack it,
/// and only warn.
pub(super) const GUARDED: &str = "import/guarded";

/// A file in the data directory. It is empty during the copy, and then contains `ID TIME`: the id
/// of the volume, and the time of MinIO's last write that the store has copied or accepted.
pub(super) const NOTE: &str = "minio-import";

/// Pause before a failed read of the marks is repeated.
const RETRY: Duration = Duration::from_millis(200);

/// A start under the name `minio` that finds no readable volume of MinIO to copy.
pub(crate) struct NoVolume {
    /// Why the files of MinIO cannot be read, if there are some.
    pub problem: Option<String>,
    /// The value of [`KEEP`].
    pub kept: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    NotBegun,
    Prepared,
    Begun,
    Served,
    Complete,
}

impl Stage {
    /// Reads the marks. Waits for the metadata instead of failing, because a leader election must
    /// not make a server exit.
    pub async fn of(store: &Store) -> Self {
        loop {
            match Self::read(store).await {
                Ok(stage) => return stage,
                Err(error) => store.wait_for(format!("reading the metadata: {error:#}")),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn read(store: &Store) -> Result<Self> {
        for (mark, stage) in [
            (COMPLETE, Self::Complete),
            (SERVED, Self::Served),
            (PREPARED, Self::Prepared),
            (BEGUN, Self::Begun),
        ] {
            if store.mark(mark).await?.is_some() {
                return Ok(stage);
            }
        }
        Ok(Self::NotBegun)
    }
}

impl NoVolume {
    /// Fails if the store still needs MinIO's files.
    pub async fn check(&self, store: &Store) -> Result<()> {
        match Stage::of(store).await {
            Stage::Complete | Stage::Served => {}
            Stage::NotBegun => {
                if let Some(problem) = &self.problem {
                    bail!("{problem}");
                }
            }
            Stage::Prepared | Stage::Begun => {
                ensure!(
                    self.kept.as_deref() == Some(INCOMPLETE),
                    "the copy of MinIO's volume is not complete, and its {SYSTEM} is gone or \
                     unreadable; put that directory back. {}\n{}",
                    last_resort(),
                    self.problem.as_deref().unwrap_or_default()
                );
                store.set_mark(SERVED, "").await?;
            }
        }
        if self.problem.is_some() {
            store.warn(format!(
                "a drive has a {SYSTEM} that cannot be read, perhaps after an interrupted \
                 removal. This store does not use it, and cannot tell whether MinIO has run"
            ));
        }
        Ok(())
    }
}

/// Checks the start of a plain `kvfs server`. Fails if only `--prepare` has copied into the store.
/// If the real copy has begun but is incomplete, records that clients may now use it.
pub(crate) async fn check_plain_start(store: &Store) -> Result<()> {
    match Stage::of(store).await {
        Stage::Prepared => bail!(
            "this store is only prepared: it lacks MinIO's last changes, users, policies and \
             locks. Stop MinIO, and start the image kvfs:minio on its volume. {}",
            last_resort()
        ),
        Stage::Begun => store.set_mark(SERVED, "").await,
        Stage::NotBegun | Stage::Served | Stage::Complete => Ok(()),
    }
}

/// Returns the advice for an incomplete copy whose source may be lost.
pub(super) fn last_resort() -> String {
    format!(
        "Keep the directory .kvfs of each drive, which may have the only copy of your objects. If \
         MinIO's files are lost, kvfs:minio serves what it has after one start without {SYSTEM} \
         and with {KEEP}={INCOMPLETE}"
    )
}

/// Replaces the file [`NOTE`]. A failure is only logged, because the marks decide about a start,
/// and the file only informs `--check`.
pub(super) async fn write_note(data_dir: &Path, text: String) {
    let path = data_dir.join(NOTE);
    let write = move || platform::disk::replace(&RealDisk, &path, text.as_bytes());
    if let Err(error) = platform::disk::run(&RealDisk, write).await {
        tracing::warn!(%error, "failed to write {NOTE} in the data directory");
    }
}
