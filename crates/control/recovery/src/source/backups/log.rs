//! Continues a full backup of the metadata with the log entries that were backed up after it. These
//! entries are stored in chunks called *segments*.

use std::collections::BTreeMap;

use bootstrap::BackupKey;
use bootstrap::backup_key::BackupSegmentId;
use domain::backup::{BackupInfo, BackupRef, LogContent, LogSegment};
use domain::{codec, timestamp};
use futures_util::future::join;

use super::Backups;
use crate::source::candidate::{CandidateTables, Workspace};
use crate::source::divergence::Divergence;
use crate::{RecoveryError, Result, error_context};

impl Backups<'_> {
    /// Reads a backup, and applies its log. If only a part of the log can be applied, adds the
    /// reason to `skip_reasons`.
    pub(super) async fn read_with_log(
        &self,
        backup: &BackupRef,
        keys: &[BackupKey],
        workspace: &Workspace<'_>,
        skip_reasons: &mut Vec<String>,
        divergence: &mut Divergence,
    ) -> Result<(CandidateTables, BackupInfo)> {
        workspace.check_space(backup.info.bytes)?;
        workspace
            .progress
            .set_progress("loading the backup", 0, backup.info.bytes);
        let mut candidate = self.read_full(backup, keys, workspace).await?;

        let segments = self.log_segments(backup, keys).await;
        let bytes = segments
            .iter()
            .map(|segment| u64::from(segment.chunk.length));
        workspace
            .progress
            .set_progress("replaying the log", 0, bytes.sum());
        let mut info = backup.info.clone();
        // Each segment is read and decrypted while the entries of the previous one are applied.
        let mut previous_entries = Vec::new();
        for segment in &segments {
            let next_index = info.index + 1;
            let reading = async {
                if segment.first > next_index {
                    return Err(RecoveryError::Unreadable(format!(
                        "no readable backup segment has entry {next_index}"
                    )));
                }
                self.content(backup, segment, keys).await
            };
            let applying = candidate.apply(std::mem::take(&mut previous_entries));
            let (applied, content) = join(applying, reading).await;
            candidate = applied?;
            match content {
                Ok(content) => {
                    divergence.compare_entries(segment.generation, &content.entries);
                    previous_entries = content.entries;
                }
                Err(error) => {
                    let time = timestamp::rfc3339(info.written_ms);
                    skip_reasons.push(format!("the log after {time}: {error}"));
                    break;
                }
            }
            info = info.after_replay(Some(segment));
            workspace
                .progress
                .advance(segment.chunk.length.into())
                .await;
        }
        Ok((candidate.apply(previous_entries).await?, info))
    }

    /// Returns the segments of the log after a backup, as far as they can be found, oldest first.
    pub(super) async fn log_segments(
        &self,
        backup: &BackupRef,
        keys: &[BackupKey],
    ) -> Vec<LogSegment> {
        let mut segments_by_last_index: BTreeMap<u64, LogSegment> = BTreeMap::new();
        let mut referenced = backup.log.clone();
        loop {
            let count_before = segments_by_last_index.len();
            referenced.retain(|segment| segment.last > backup.info.index);
            segments_by_last_index
                .extend(referenced.iter().map(|segment| (segment.last, *segment)));
            let is_complete = referenced
                .iter()
                .any(|segment| segment.first <= backup.info.index + 1);
            if is_complete || segments_by_last_index.len() == count_before {
                return segments_by_last_index.into_values().collect();
            }
            // Each segment names earlier segments, so the oldest readable one leads furthest back.
            // Errors are reported later, if the unreadable segment is needed.
            for segment in std::mem::take(&mut referenced).iter().rev() {
                if let Ok(content) = self.content(backup, segment, keys).await {
                    referenced = content.earlier_segments;
                    break;
                }
            }
        }
    }

    pub(super) async fn content(
        &self,
        backup: &BackupRef,
        segment: &LogSegment,
        keys: &[BackupKey],
    ) -> Result<LogContent> {
        let segment_id =
            BackupSegmentId::of_log(backup.cluster_id, segment.generation, segment.last);
        let bytes = self
            .read_segment(
                &segment.chunk,
                segment.encrypted.then_some(keys),
                segment_id,
            )
            .await?;
        codec::decode(&bytes).map_err(error_context("its entries"))
    }
}
