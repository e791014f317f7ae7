//! The starts after MinIO's drives (its *volume*) were completely copied into the store. They only
//! check whether MinIO has run since the copy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, ensure};
use server::extension::Store;

use super::FirstStart;
use super::marks::{self, GUARDED, KEEP, VOLUME};

/// The interval at which the volume is checked for writes of MinIO. A check is cheap: it reads the
/// modification times of two directories on each drive.
const WATCH_EVERY: Duration = Duration::from_secs(2);

impl FirstStart {
    /// Adds a warning to `kvfs status` if a write of MinIO was detected. The task of `watch` only
    /// sets a flag, because holding a reference to the store would keep the store from being
    /// dropped.
    pub fn report_writes(&self, store: &Store) {
        if self.has_new_write.load(Ordering::Relaxed) {
            self.has_new_write.store(false, Ordering::Relaxed);
            store.warn(self.outdated_warning());
        }
    }

    /// Checks a start after the copy is complete. `then` is the time of MinIO's last write before
    /// the copy. If MinIO has written since, the start fails until the user has accepted the
    /// outdated copy.
    pub(super) async fn start_again(&self, store: &Store, then: u128) -> Result<()> {
        let drives = &self.volume.drives;
        let now = drives.write_since(then);
        if now.is_none() {
            // A copy that release 0.5 has made lacks the id of its volume. MinIO has not written
            // since the copy, so the drives still have that id.
            store.set_mark(VOLUME, &drives.id).await?;
        }
        let id = store.mark(VOLUME).await?.unwrap_or(drives.id.clone());

        if id != drives.id && self.blocking(Self::has_no_objects).await? {
            store.warn(format!(
                "MinIO has formatted a new, empty volume in {}, which is ignored. Make sure that \
                 it does not start again",
                self.volume.shown(" ")
            ));
        } else if let Some(now) = now {
            let accepted = format!("import/kept/{now}");
            if store.mark(GUARDED).await?.is_some() && store.mark(&accepted).await?.is_none() {
                self.check_choice(&id, now)?;
                store.set_mark(&accepted, "").await?;
            }
            store.warn(self.outdated_warning());
        }
        self.watch(&id, now.unwrap_or(then)).await;
        Ok(())
    }

    /// Returns whether all of MinIO's buckets are empty on all drives. It uses blocking I/O.
    pub(super) fn has_no_objects(&self) -> bool {
        let is_empty = |bucket: &String| {
            self.volume.drives.roots().all(|root| {
                std::fs::read_dir(root.join(bucket)).is_ok_and(|mut all| all.next().is_none())
            })
        };
        let buckets = self.volume.directories();
        buckets.is_ok_and(|buckets| buckets.iter().all(is_empty))
    }

    /// Fails unless the user has chosen to keep the copy of the volume `id`, although MinIO has
    /// written at the time `written`.
    pub(super) fn check_choice(&self, id: &str, written: u128) -> Result<()> {
        let other = if id == self.volume.drives.id {
            "to copy its volume again, if none of its files were removed, move the directory \
             .kvfs of each drive and any other KVFS_DATA_DIR to a safe place. They have the only \
             copy of what was written to kvfs"
        } else {
            "this is not the volume that was copied, so keep each .kvfs directory: it may have \
             the only copy of your objects"
        };
        ensure!(
            self.kept == Some(written.to_string()),
            "MinIO may have run on {} since the import. kvfs would lack its new objects, and \
             allow access that it has revoked. Stop MinIO, and choose:\n  \
             to serve what kvfs has, start once with {KEEP}={written}\n  {other}",
            self.volume.shown(" ")
        );
        Ok(())
    }

    fn outdated_warning(&self) -> String {
        let root = self.volume.shown(" ");
        let drives = self.volume.shown(" --from-dir ");
        // The advised import command needs `--skip`. Otherwise a removed user or a public policy
        // would come back.
        format!(
            "MinIO may have run on {root} since the import. `kvfs import --from-dir {drives} \
             --skip users,settings s3://` copies its objects that are missing in kvfs, including \
             those that clients have deleted from kvfs. While MinIO's files are there, the next \
             start may ask for {KEEP}"
        )
    }

    /// Starts a task that sets `has_new_write` when MinIO writes to its drives after the time
    /// `known`. The task also ends if MinIO's files are removed.
    pub(super) async fn watch(&self, id: &str, known: u128) {
        marks::write_note(&self.target.data_dir, format!("{id} {known}")).await;
        let volume = self.volume.clone();
        let has_new_write = self.has_new_write.clone();
        let look = move || {
            let has_written = volume.drives.write_since(known).is_some();
            volume.drives.last_write().map(|_| has_written)
        };
        tokio::spawn(async move {
            while let Ok(Some(has_written)) = tokio::task::spawn_blocking(look.clone()).await {
                if has_written {
                    tracing::warn!("MinIO's volume has changed while kvfs runs; stop MinIO");
                    has_new_write.store(true, Ordering::Relaxed);
                    return;
                }
                tokio::time::sleep(WATCH_EVERY).await;
            }
        });
    }
}
