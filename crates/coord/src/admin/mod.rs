//! Implements the admin seam.

pub(crate) mod backup;
pub(crate) mod history;
pub(crate) mod hold;
pub(crate) mod insight;
pub(crate) mod members;
pub(crate) mod policies;
pub(crate) mod registry;
pub(crate) mod repair_admin;

use api::AdminError;
use api::admin::{Admin, ClusterStatus, ConsensusInfo, CoordChange, CoordInfo, MetaInfo};
use api::insight::RoleInfo;
use async_trait::async_trait;
use meta::{Table, Tables, query, totals};

use crate::backups::rehearsal;
use crate::core::Leader;
use crate::health::warnings;
use crate::service::Coordinator;
use crate::{events, health};

#[async_trait]
impl Admin for Coordinator {
    async fn status(&self) -> Result<ClusterStatus, AdminError> {
        let check = self.core.check.lock().clone();
        let tables = self.core.read().await?;
        let cluster = query::cluster(&tables)?;
        let cluster = cluster
            .ok_or_else(|| AdminError::Unavailable("the cluster is not initialized yet".into()))?;
        let count = |table| tables.count(table);
        let nodes = query::nodes(&tables)?;
        let status = self.core.group.status();
        let data = health::report(&self.core, &tables, &cluster, &nodes, check)?;
        let incomplete =
            data.unreadable + data.critical + data.reduced + data.arriving + data.waiting;
        let mut warnings = warnings::all(&self.core, &tables, (&cluster, &nodes), &data)?;
        let (readers, of_feeds) = health::feeds::report(&tables, self.core.clock.wall_ms())?;
        warnings.extend(of_feeds.into_iter().filter(|_| self.core.term().is_ok()));
        let backup_age = warnings::backup_age(&self.core, &tables)?;
        let unreachable = health::unreachable(&self.core, &tables, &nodes)?;
        Ok(ClusterStatus {
            cluster_id: format!("{:032x}", cluster.cluster_id),
            epoch: cluster.epoch,
            nodes: nodes
                .iter()
                .map(|(id, row)| self.core.info(&tables, &cluster, *id, row))
                .collect::<Result<_, _>>()?,
            degraded: incomplete + unreachable,
            unreachable,
            misplaced: data.misplaced,
            data,
            garbage: count(Table::Garbage)?,
            trash: count(Table::Trash)?,
            outdated: cluster.outdated,
            hold_deletes: cluster.hold_deletes,
            gc: self.core.gc.lock().clone(),
            repair: self.core.repair.lock().report.clone(),
            warnings,
            notes: self.core.notices.lock().notes.clone(),
            readers,
            backup_age_seconds: backup_age.map(|age| age.as_secs()),
            rehearsal_age_seconds: rehearsal::age(&self.core).map(|age| age.as_secs()),
            consensus: ConsensusInfo {
                term: status.term,
                last_log: status.last_log,
                applied: status.applied,
                checkpointed: status.checkpointed,
                purged: status.purged,
            },
        })
    }

    async fn meta_info(&self) -> Result<MetaInfo, AdminError> {
        let tables = self.core.read().await?;
        let count = |table| tables.count(table);
        let totals = totals::totals(&tables)?;
        Ok(MetaInfo {
            buckets: count(Table::Buckets)?,
            objects: count(Table::Objects)?,
            chunks: count(Table::Chunks)?,
            stripes: count(Table::Stripes)?,
            shards: count(Table::Shards)?,
            nodes: count(Table::Nodes)?,
            url_keys: count(Table::UrlKeys)?,
            leases: count(Table::Leases)?,
            file_bytes: self.core.group.table_bytes(),
            logical_bytes: totals.logical_bytes,
            unique_bytes: totals.unique_bytes,
            stored_bytes: totals.stored_bytes,
        })
    }

    async fn coordinators(&self) -> Result<Vec<CoordInfo>, AdminError> {
        Ok(members::list(&self.core.group))
    }

    async fn change_coordinators(
        &self,
        change: &CoordChange,
    ) -> Result<Vec<CoordInfo>, AdminError> {
        let before = members::list(&self.core.group);
        let after = members::change(&self.core.group, change).await?;
        // The change is complete, whether the list of events has it or not.
        events::record(&self.core, events::of_members(&before, &after))
            .await
            .ok();
        Ok(after)
    }

    async fn role(&self) -> Result<RoleInfo, AdminError> {
        Ok(match self.leader() {
            Leader::Local if self.core.group.leads_a_majority() => RoleInfo::primary(),
            // It leads as far as it knows, but no quorum has confirmed that for a while.
            Leader::Local | Leader::Unknown => RoleInfo::follower(None),
            Leader::Remote(leader) => RoleInfo::follower(Some(leader)),
        })
    }
}
