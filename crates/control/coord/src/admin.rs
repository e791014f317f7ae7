//! The handlers of the admin API, whose endpoints `admin_api::endpoints` declares.
//!
//! Each file adds its routes in `add_to`. A handler takes the coordinator, the query and the body.
//! Operations that are also used without HTTP are methods of [`Coordinator`].

mod backup;
mod buckets;
mod compression;
mod diagnostics;
mod footprint;
mod forks;
pub(crate) mod forwarding;
mod history;
mod hold;
mod key_tombstones;
mod key_usage;
mod keys;
mod members;
mod nodes;
mod repair;
mod routing;

use ::health::Deployment;
use ::health::facts::{Facts, FeedFacts};
use admin_api::AdminError;
use admin_api::recovery::offsite::{MAX_ORDER_BYTES, ORDER_ROUTE};
use admin_api::repair::CheckReport;
use admin_api::status::{ClusterStatus, ConsensusInfo, MetaInfo};
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bootstrap::admin_router::{AdminRouter, ErrorResponse};
use bytes::Bytes;
use domain::view::{Health, NodeView};
use futures_util::future::BoxFuture;
use meta::{Table, Tables, query, totals};

use self::routing::Routes;
use crate::backups::restore_test;
use crate::health;
use crate::health::survey::{self, Depth, Survey};
use crate::health::{feeds, leader, offsite};
use crate::nodes::heartbeat;
use crate::service::Coordinator;

/// Returns the routes of all endpoints that a coordinator serves, without authentication.
pub(crate) fn router(coordinator: Coordinator) -> AdminRouter {
    let parts = [
        backup::add_to,
        buckets::add_to,
        compression::add_to,
        diagnostics::add_to,
        forks::add_to,
        key_usage::add_to,
        keys::add_to,
        members::add_to,
        nodes::add_to,
        repair::add_to,
    ];
    let routes = parts
        .into_iter()
        .fold(Routes::default(), |routes, add| add(routes));
    let leader = coordinator.clone();
    let offsite = post(async move |message: Bytes| {
        leader
            .serve_offsite(message)
            .await
            .map_err(ErrorResponse::from)
    });
    let offsite = offsite.layer(DefaultBodyLimit::max(MAX_ORDER_BYTES));
    routes
        .bind(move |_| coordinator.clone())
        .map(|router| router.route(ORDER_ROUTE.path, offsite))
}

impl Coordinator {
    /// Returns the state of the data, the nodes and the log.
    pub fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, AdminError>> {
        Box::pin(async move {
            let check = self.core.check.lock().clone();
            let tables = self.core.read().await?;
            let deployment = self.deployment();
            let feeds = feeds::facts(&tables, self.core.clock.wall_ms())?;
            let mut figures = self.figures(&tables, check, &deployment)?;
            figures.readers = feeds::slowest_readers(&feeds);
            let mut facts = self.facts(&tables, feeds, deployment)?;

            if let Some(servers) = self.servers.get().filter(|_| facts.leader.is_some()) {
                let depth = Depth {
                    domains: 1,
                    max_units: self.core.settings.status_units,
                };
                let mut survey = survey::take(&self.core, &tables, figures, depth).await?;
                facts.servers = servers.facts(&mut survey);
                figures = survey.status;
            }
            Ok(::health::status(figures, &facts))
        })
    }

    /// Probes all nodes, and returns the facts that are needed to predict the effect of further
    /// failures. Works only on the leader.
    pub fn survey(&self, depth: Depth) -> BoxFuture<'_, Result<Survey, AdminError>> {
        Box::pin(async move {
            self.core.term()?;
            heartbeat::round(&self.core).await?;
            let tables = self.core.read().await?;
            let figures = self.figures(&tables, CheckReport::default(), &self.deployment())?;
            Ok(survey::take(&self.core, &tables, figures, depth).await?)
        })
    }

    fn deployment(&self) -> Deployment {
        self.servers.get().map_or(Deployment::Roles, |servers| {
            Deployment::Servers(servers.disk_names())
        })
    }

    /// Returns the facts of this coordinator, from which the warnings and the verdict follow.
    fn facts(
        &self,
        tables: &dyn Tables,
        feeds: Vec<FeedFacts>,
        deployment: Deployment,
    ) -> Result<Facts, AdminError> {
        let core = &self.core;
        let nodes = query::nodes(tables)?;
        let takes = |node: &&NodeView| node.site().is_some() && node.health != Health::Down;
        let takers = core.view.get().nodes.iter().filter(takes).count();
        let of_leader = core
            .term()
            .is_ok()
            .then(|| leader::facts(core, tables, &nodes, feeds));
        Ok(Facts {
            deployment,
            copies: takers.min(core.settings.copies.into()) as u8,
            size: leader::size(tables, nodes.len())?,
            lacks_disks_for_backups: leader::lacks_disks_for_backups(core, &nodes, takers),
            leader: of_leader.transpose()?,
            servers: None,
        })
    }

    /// Returns a status with the counts, the nodes and the state of the data, and no conclusions.
    fn figures(
        &self,
        tables: &dyn Tables,
        check: CheckReport,
        deployment: &Deployment,
    ) -> Result<ClusterStatus, AdminError> {
        let cluster = query::cluster(tables)?;
        let cluster = cluster
            .ok_or_else(|| AdminError::Unavailable("the cluster is not initialized yet".into()))?;
        let count = |table| tables.count(table);
        let nodes = query::nodes(tables)?;
        let log = self.core.group.status();
        let data = health::report(&self.core, tables, &cluster, &nodes, check, deployment)?;
        let incomplete =
            data.unreadable + data.critical + data.reduced + data.arriving + data.waiting;
        let offsite = offsite::backups(tables, self.core.clock.wall_ms())?;
        let backup_age = leader::backup_age(&self.core, tables)?;
        let unreachable = health::unreachable(&self.core, tables, &nodes)?;

        // A lock in the last statement would be held until its end, while it reads the tables.
        let gc = self.core.gc.lock().clone();
        let repair = self.core.repair.lock().report.clone();
        Ok(ClusterStatus {
            verdict: None,
            health: None,
            findings: Vec::new(),
            failure_forecast: None,
            uploads_survive_a_disk: None,
            servers: Vec::new(),
            losses: Vec::new(),
            space: None,
            compression: meta::compression::totals(tables)?,
            cluster_id: format!("{:032x}", cluster.cluster_id),
            epoch: cluster.epoch,
            nodes: nodes
                .iter()
                .map(|(id, row)| self.core.info(tables, &cluster, *id, row, deployment))
                .collect::<Result<_, _>>()?,
            degraded: incomplete + data.unplanned + unreachable,
            unreachable,
            misplaced: data.misplaced,
            data,
            garbage: count(Table::Garbage)?,
            trash: count(Table::Trash)?,
            outdated: cluster
                .outdated
                .as_ref()
                .map(|stored| deployment.outdated(stored)),
            hold_deletes: cluster.hold_deletes.as_ref().map(ToString::to_string),
            delete_hold: cluster.hold(),
            gc,
            repair,
            warnings: Vec::new(),
            notes: Vec::new(),
            readers: Vec::new(),
            replication: health::sites::report(tables, self.core.clock.wall_ms())?,
            moves: meta::moving::states(tables)?,
            offsite: offsite.into_iter().map(|backup| backup.info).collect(),
            log_replicas: self.core.log_replicas.current_report(),
            backup_age_seconds: backup_age.map(|age| age.as_secs()),
            restore_test_age_seconds: restore_test::age(&self.core).map(|age| age.as_secs()),
            consensus: ConsensusInfo {
                term: log.term,
                last_log: log.last_log,
                applied: log.applied,
                checkpointed: log.checkpointed,
                purged: log.purged,
            },
        })
    }

    /// Returns the row counts of the metadata.
    pub async fn meta_info(&self) -> Result<MetaInfo, AdminError> {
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
            file_bytes: self.core.group.file_sizes().await.table_bytes,
            logical_bytes: totals.logical_bytes,
            unique_bytes: totals.unique_bytes,
            stored_bytes: totals.stored_bytes,
        })
    }
}
