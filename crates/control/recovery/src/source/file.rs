//! A backup file of the metadata, as `kvfs meta backup` writes it. For a restore, it is a backup
//! with one restore point and without data, so the disks must still have the chunks.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::recovery::offsite::SpaceNeeded;
use admin_api::recovery::restore::RestorePoint;
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use consensus::snapshot::{Reader, Summary};
use domain::timestamp::rfc3339;
use platform::Disk;

use crate::source::candidate::{Candidate, Progress};
use crate::source::file_blocks::FileBlocks;
use crate::source::restore_point::{DataSource, LoadedPoint, RestoreSource};

/// A verified backup file.
pub struct BackupFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    summary: Summary,
    /// A restore refuses the file if it was written after this time, in Unix milliseconds.
    pub until_ms: Option<u64>,
}

impl BackupFile {
    /// Reads the whole file, and verifies its checksums.
    pub async fn open(disk: Arc<dyn Disk>, path: &Path, progress: &dyn Progress) -> Result<Self> {
        let reading = || format!("reading the backup file {}", path.display());
        let mut blocks = FileBlocks::new(disk.clone(), path);
        let mut reader = Reader::new();
        while let Some(block) = blocks.next().await.with_context(reading)? {
            reader.push(&block, &mut |_| Ok(())).with_context(reading)?;
            progress.advance(block.len() as u64).await;
        }
        Ok(Self {
            disk,
            path: path.into(),
            summary: reader.finish().with_context(reading)?,
            until_ms: None,
        })
    }

    /// Returns when the file was written, in Unix milliseconds.
    pub fn written_ms(&self) -> u64 {
        self.summary.header.written_ms
    }
}

#[async_trait(?Send)]
impl RestoreSource for BackupFile {
    /// Returns the digest of the file, so that a copy of it continues an interrupted restore.
    fn id(&self) -> String {
        domain::id::hex(&self.summary.digest)
    }

    fn cluster_id(&self) -> String {
        format!("{:032x}", self.summary.header.cluster_id)
    }

    async fn load(&self, _accepts_loss: bool) -> Result<LoadedPoint> {
        let time_ms = self.written_ms();
        ensure!(
            self.until_ms.is_none_or(|until_ms| time_ms <= until_ms),
            AdminError::NotFound(format!(
                "{} was written at {}, which is after the time in --at",
                self.path.display(),
                rfc3339(time_ms)
            ))
        );

        let name = self.path.file_name().unwrap_or_default();
        Ok(LoadedPoint {
            point: RestorePoint {
                name: name.to_string_lossy().into(),
                time_ms,
                is_newest: false,
            },
            candidate: Candidate::File(self.path.clone()),
            disk: self.disk.clone(),
            lost_objects: 0,
            lost_names: Vec::new(),
            data_bytes: 0,
            space: SpaceNeeded::default(),
        })
    }

    fn data(&self) -> Option<&dyn DataSource> {
        None
    }
}
