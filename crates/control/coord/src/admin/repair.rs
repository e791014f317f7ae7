//! The commands of operators about repairs.

use admin_api::repair::{DataReport, RepairChange, RepairPlan, RepairRun, WhatIf};
use admin_api::{AdminError, endpoints};
use domain::member::Address;
use domain::registry::LossCause;
use domain::view::Health;
use meta::{Command, Table, Tables, query};

use super::routing::Routes;
use crate::core::refusals;
use crate::health;
use crate::nodes::identity::{self, Known};
use crate::repair::reconcile::Reconciler;
use crate::repair::{check, scan, what_if};
use crate::service::Coordinator;

/// Default number of chunks and stripes that one request repairs. The request must end within the
/// client's timeout.
const RUN_UNITS: u64 = 256;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::REPAIRS, |coordinator, _, _| async move {
            Ok(coordinator.status().await?.data)
        })
        .serve(
            &endpoints::CHANGE_REPAIRS,
            |coordinator, _, change| async move { coordinator.change_repairs(&change).await },
        )
        .serve(
            &endpoints::PLAN_REPAIRS,
            |coordinator, _, what_if| async move {
                coordinator.plan_repairs(&what_if.unwrap_or_default()).await
            },
        )
        .serve(
            &endpoints::FORECAST_DRAIN,
            |coordinator, leaving, _| async move {
                what_if::forecast(&coordinator.core, &leaving).await
            },
        )
        .serve(&endpoints::RUN_REPAIRS, |coordinator, most, _| async move {
            let repairs = coordinator.run_repairs(most.max);
            coordinator.core.unless_cut_off(repairs).await
        })
        .serve(&endpoints::CHECK_DATA, |coordinator, _, _| async move {
            coordinator.check_data().await
        })
        .serve(
            &endpoints::COLLECT_GARBAGE,
            |coordinator, _, _| async move {
                coordinator.core.term()?;
                Ok(coordinator.delete_garbage().await)
            },
        )
}

impl Coordinator {
    /// Returns what repairs and rebalancing would do if the nodes changed as `what_if` describes.
    pub async fn plan_repairs(&self, what_if: &WhatIf) -> Result<RepairPlan, AdminError> {
        what_if::plan(&self.core, what_if).await
    }

    /// Pauses repairs, or changes their speed. Returns the new report.
    pub async fn change_repairs(&self, change: &RepairChange) -> Result<DataReport, AdminError> {
        let (cluster, _) = self.core.registered().await?;
        let mut settings = cluster.repair;
        settings.paused = change.paused.unwrap_or(settings.paused);
        if let Some(rate) = change.rate {
            settings.rate = Some(rate).filter(|rate| *rate > 0);
        }
        self.core.decide(Command::SetRepair { settings }).await?;
        self.core.work.notify_one();
        self.data().await
    }

    /// Repairs and moves at most `max` chunks and stripes now, also if repairs are paused.
    pub async fn run_repairs(&self, max: Option<u64>) -> Result<RepairRun, AdminError> {
        if self.core.settings.repair_rate == 0 {
            let reason = "repairs are switched off: set REPAIR_RATE and restart the coordinators";
            return Err(AdminError::Conflict(reason.into()));
        }
        scan::complete(&self.core).await?;
        let max = max.unwrap_or(RUN_UNITS) as usize;
        let before = self.core.repair.lock().report.replicas;
        let (mut reconciler, mut tried) = (Reconciler::new(&self.core), 0);
        while tried < max {
            let found = reconciler.pass(Some(max - tried)).await?;
            tried += found;
            if found == 0 {
                break;
            }
        }
        let after = self.core.repair.lock().report.replicas;
        // The counter restarts from 0 in a new term, so it may have decreased.
        let copies = after.saturating_sub(before);
        Ok(RepairRun {
            units: reconciler.units_done(),
            copies,
            left: self.core.read().await?.count(Table::Repair)?,
        })
    }

    /// Starts a complete check: compares and reads all files, and waits for the repairs. Its
    /// progress is in the report.
    pub async fn check_data(&self) -> Result<DataReport, AdminError> {
        self.core.term()?;
        check::begin(&self.core);
        self.data().await
    }

    /// Declares an unresponsive node lost, so that its replicas are rebuilt elsewhere at once. With
    /// `force`, this also works for a node that responds, which then stays lost until it is
    /// replaced.
    pub async fn lose_node(&self, addr: &str, force: bool) -> Result<(), AdminError> {
        let (cluster, nodes) = self.core.registered().await?;
        let found = nodes.iter().find(|(_, row)| row.addr == addr);
        let (id, row) = found.ok_or_else(|| {
            AdminError::NotFound(format!(
                "no data node is registered as {addr}; `kvfs node list` shows the addresses"
            ))
        })?;
        let health = self
            .core
            .probes
            .lock()
            .get(id)
            .and_then(|probe| probe.health);
        let address = Address::decode(addr);
        let names = self.core.disk_names();
        let name = names.name(&address);
        let drain = refusals::drain_command(&address, &names);
        let cause = match health {
            Some(Health::Up) if !force => {
                return Err(AdminError::Conflict(format!(
                    "{name} is responding; move its data away with `{drain}`, or use --force if \
                    its disk cannot be trusted"
                )));
            }
            Some(Health::Up) if !self.has_copies_to_spare().await? => {
                return Err(AdminError::Conflict(format!(
                    "{name} may have the last copy of some chunks; wait for the repairs, or move \
                    its data away with `{drain}`"
                )));
            }
            // With `force`, do not use the cause `Silent`. A node that was lost for that cause is
            // accepted again as soon as it responds to a probe.
            _ if force => LossCause::Replaced,
            _ => LossCause::Silent,
        };
        identity::lose(&self.core, &Known::new(&cluster, *id, row), cause).await;
        Ok(self.core.refresh_view().await?)
    }

    /// Returns whether everything that can be read stays readable without any one node.
    async fn has_copies_to_spare(&self) -> Result<bool, AdminError> {
        let tables = self.core.read().await?;
        Ok(health::has_copies_to_spare(&self.core, &tables)?)
    }

    /// Returns the health report.
    async fn data(&self) -> Result<DataReport, AdminError> {
        let check = self.core.check.lock().clone();
        let tables = self.core.read().await?;
        let (cluster, nodes) = (query::cluster(&tables)?, query::nodes(&tables)?);
        let cluster = cluster
            .ok_or_else(|| AdminError::Unavailable("the cluster is not initialized yet".into()))?;
        Ok(health::report(
            &self.core,
            &tables,
            &cluster,
            &nodes,
            check,
            &::health::Deployment::Roles,
        )?)
    }
}
