//! The operator grows and shrinks a store that chooses its own redundancy, with a fault at each
//! size.

use admin_api::status::servers::RedundancyReport;
use admin_api::status::warning::WarningCode;
use domain::Scheme;
use domain::redundancy::choose;
use sim::process_id::ProcessId::Server;

use super::{Operator, Task, pass};
use crate::site::Machine;

/// Maximum number of attempts of one step.
const ATTEMPTS: usize = 30;

impl Operator<'_> {
    /// Goes through `layouts`, each of which has the number of disks in each server.
    pub(super) async fn resize(
        &mut self,
        layouts: &[Vec<usize>],
        faults: &[Task],
    ) -> Result<(), String> {
        self.load.add_large_objects().await?;
        let mut before = None;
        for layout in layouts {
            self.note(format!("changes the disks to {layout:?}"));
            // Go in reverse order, so that the first server, on which the commands run, restarts
            // last.
            for nth in (0..layout.len().max(self.site.machines.len())).rev() {
                self.set_disks(nth, layout.get(nth).copied().unwrap_or(0))
                    .await?;
            }
            self.follow_advice().await?;

            // Rewrite the existing objects only if the erasure coding scheme has become wider. When
            // the store shrinks, its own advice must lead to the rewrite.
            let scheme = choose(layout);
            if scheme > before {
                self.insist("kvfs bucket rewrite --all --wait").await?;
            }
            before = scheme;
            self.until_stored_in(scheme).await?;

            let task = *self.random.pick(faults);
            let nth = self.any_running()?;
            self.note(format!("{task:?} {}", Server(nth)));
            if Box::pin(self.attempt(task, nth)).await? {
                self.notes.counts.faults += 1;
                self.follow_advice().await?;
            }
            self.stop_another().await?;
            self.follow_advice().await?;
        }
        Ok(())
    }

    async fn set_disks(&mut self, nth: usize, count: usize) -> Result<(), String> {
        let machine = self.site.machines.get(&nth);
        let old = machine.map_or(Vec::new(), |machine| machine.disks.clone());
        if count == old.len() {
            return Ok(());
        }
        if count == 0 {
            self.remove_server(nth).await?;
            self.site.wipe(nth);
            self.site.machines.remove(&nth);
            return Ok(());
        }

        for disk in old.iter().skip(count) {
            // With `--yes`, the command converts the objects if their code is too wide.
            let name = format!("{}:{}", Server(nth), disk.display());
            self.insist(&format!("kvfs disk remove {name} --yes"))
                .await?;
        }
        if self.site.runs(nth) {
            self.site.cluster.stop(Server(nth)).await;
        }
        for disk in old.iter().skip(count) {
            self.site.take_away(nth, disk);
        }
        self.site.machines.insert(nth, Machine::new(count, None));
        self.site.switch_on(nth);
        Ok(())
    }

    /// Removes a server. If the store refuses, runs the commands that its error message suggests.
    async fn remove_server(&mut self, nth: usize) -> Result<(), String> {
        let line = format!("kvfs cluster remove {}", Server(nth));
        let Err(refusal) = self.insist(&line).await else {
            return Ok(());
        };
        let Some((_, steps)) = refusal.split_once("in this order:") else {
            return Err(refusal);
        };
        for step in steps.split('`').skip(1).step_by(2) {
            self.insist(step).await?;
        }
        Ok(())
    }

    /// Checks that the store has chosen `scheme`. Then runs the command that the warning about
    /// ill-fitting stripes advises, until the test's two large objects are stored in that scheme.
    async fn until_stored_in(&mut self, scheme: Option<Scheme>) -> Result<(), String> {
        let output = self.site.run(0, "kvfs cluster redundancy --json").await;
        let report: RedundancyReport = output.json()?;
        if report.setting != "auto" || report.ec != scheme.map(|scheme| scheme.to_string()) {
            return Err(format!("expected {scheme:?}, found {report:?}"));
        }

        let stripes = if scheme.is_some() { 2 } else { 0 };
        for _ in 0..ATTEMPTS {
            self.insist("kvfs gc --apply").await?;
            let status = self.site.status(0).await?;
            let mut warnings = status.warnings.into_iter();
            let misfit = warnings.find(|warning| warning.code == WarningCode::SchemeMisfit);
            match misfit.and_then(|warning| warning.next?.command) {
                Some(line) => self.insist(&line).await?,
                None if status.data.stripes == stripes => return Ok(()),
                None => {}
            }
            pass(2).await;
        }
        Err(format!("the large objects are not stored in {scheme:?}"))
    }

    /// Runs a command on the first server, and repeats it while it says "try again".
    async fn insist(&mut self, line: &str) -> Result<(), String> {
        for _ in 0..ATTEMPTS {
            if self.command(0, line).await? {
                return Ok(());
            }
            pass(2).await;
        }
        Err(format!("`{line}` stays unavailable"))
    }
}
