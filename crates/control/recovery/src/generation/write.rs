//! Writes the [`Records`](super::Records) of a new generation into its tables.

use anyhow::{Result, ensure};
use bootstrap::seal::Sealer;
use consensus::snapshot::Summary;
use domain::BucketName;
use domain::hold::Hold;
use meta::{TablesMut, query};
use platform::Entropy;

use super::revocations::{Access, Relation, Revocations};
use super::{
    Facts, LostKeys, RecordChange, SourceMetadata, decide, lost_keys, restore_record,
    settled_changes,
};
use crate::Progress;

/// Everything that the tables of a new generation are made with, apart from their source.
pub struct GenerationWriter<'a> {
    pub facts: &'a Facts,
    /// The keys and users of the metadata that is given up, if the host can read them.
    pub replaced_access: Option<&'a (Access, Relation)>,
    /// The buckets whose source that metadata was allowed to free, each with its time of creation.
    pub moved_in: &'a [(BucketName, u64)],
    pub sealer: &'a Sealer,
    pub entropy: &'a dyn Entropy,
    pub now_ms: u64,
    pub progress: &'a dyn Progress,
}

/// What the operator must know about a new generation.
#[derive(Clone, Debug, Default)]
pub struct Written {
    /// The access keys that are disabled, because they were revoked after the source was written.
    /// `None` if no metadata could be read that would tell.
    pub disabled_keys: Option<Vec<String>>,
    /// The URL keys and credentials that are removed, because their key file is lost.
    pub removed_keys: Vec<String>,
    /// The addresses of its data nodes.
    pub nodes: Vec<String>,
}

impl GenerationWriter<'_> {
    /// Changes the tables of the source, and returns their hold on deletes. Blocks.
    pub fn write(&self, summary: &Summary, tables: &mut dyn TablesMut) -> Result<(Hold, Written)> {
        let found = SourceMetadata {
            generation: summary.header.generation,
            written_ms: summary.header.written_ms,
            hold: query::cluster(&*tables)?.and_then(|row| row.hold()),
            succeeded_generations: meta::successions(&*tables)?.into_keys().collect(),
        };
        let records = decide(self.facts, &found, self.now_ms);

        // Compare the unchanged tables, as the plan has done.
        let mut written = Written::default();
        if let Some((replaced, relation)) = self.replaced_access {
            let revocations = Revocations::find(&*tables, replaced, *relation, self.sealer)?;
            ensure!(
                !(revocations.lacks_secret && records.refuses_unknown_revocations),
                "access keys have changed since this backup, and only the cluster secret shows \
                 which of them must stay disabled, so nothing was changed. Set \
                 KVFS_CLUSTER_SECRET, and KVFS_OLD_CLUSTER_SECRET if the store had another secret \
                 at the time of the backup. If that secret is lost, restore into an empty \
                 directory, and revoke the keys again"
            );
            revocations.apply(tables)?;
            written.disabled_keys = Some(revocations.disabled_keys);
        }
        // No rollback brings back what a move has deleted at its source, so an import must still
        // not delete the copies of those versions.
        meta::moving::mark_moved_in(tables, self.moved_in)?;
        match records.lost_keys {
            LostKeys::Keep => {}
            LostKeys::RemoveThoseOfKeyFile => {
                written.removed_keys = lost_keys::remove(tables, self.sealer)?
            }
            LostKeys::Retire => lost_keys::retire(tables, self.sealer, self.entropy)?,
        }

        // The pause comes before the record of the restore, because it removes an earlier record.
        if let Some(pause) = records.pause {
            let index_and_time = (summary.header.index(), self.now_ms);
            let progress = |done| {
                let detail = format!("giving up the old disks in {done} records");
                self.progress.set_detail(&detail);
            };
            meta::offsite::prepare_data_restore(tables, index_and_time, pause, &progress)?;
        }
        match &records.restore_record {
            RecordChange::Keep => {}
            RecordChange::Write(record) => restore_record::write(tables, record, self.now_ms)?,
            RecordChange::MarkRecovered => restore_record::mark_recovered(tables)?,
        }

        if let Some((generation, index)) = records.discarded_history {
            meta::add_ancestor(tables, generation, index)?;
        }
        settled_changes::add(tables, &records.settled, self.now_ms)?;
        for (generation, succession) in records.successions {
            meta::add_succession(tables, generation, succession)?;
        }
        let nodes = query::nodes(&*tables)?.into_iter();
        written.nodes = nodes.map(|(_, row)| row.addr).collect();
        Ok((records.hold, written))
    }
}
