//! Watches the path of one disk, and opens and closes its data node as disks come and go.
//!
//! Each disk has its own watcher, so a hanging disk delays no other. A watcher waits for one call
//! at a time. Meanwhile it reads the mount table, which never hangs, and gives up on the call when
//! the disk is unmounted. So each hanging mount costs it one thread.
//!
//! While a disk is in use, a round only checks that its directories are still at their paths.
//! Otherwise, a round inspects the path if something has changed or a retry is due, and executes
//! the verdict of [`membership::disks::service`]. Between these looks, it has no file open.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::responses::{DiskCondition, DiskHold};
use anyhow::{Context, Result};
use domain::member::DiskId;
use membership::disks::service::{self, Facts, Occasion, Verdict};
use membership::disks::{Drive, Inspection};
use platform::disk::file_systems::DirectoryId;
use platform::disk::revocable::RevocableDisk;
use platform::sync::MutexGuard;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::disks::LocalDisks;
use crate::disks::attachment::{self, Attachment};
use crate::disks::slot_states::{SlotFacts, SlotRequest};
use crate::identity::inspection::{self, Inspector, NODE_DIR, RESPONDS_WITHIN};
use crate::process::environment::Platform;

/// Interval between two rounds.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest pause between two attempts to use a disk that has failed.
const RETRY: Duration = Duration::from_secs(5);

/// That pause is also this many times as long as the attempt. A dying disk can take long to fail,
/// and cannot be unmounted meanwhile.
const RETRY_FACTOR: u32 = 10;

/// Interval between checks whether the last calls on a revoked disk have ended.
const CLOSED_EVERY: Duration = Duration::from_millis(100);

/// The identity of a node's directory, which the kernel usually has in memory. `NotFound` also
/// means that the disk in use is no longer at its path.
type Glance = Result<DirectoryId, ErrorKind>;

/// Watches the disk of `slot` at `path`, until the future is dropped. Drops `first_round` when the
/// first attempt to open the disk has ended. Returns at once if the slot already has a watcher.
pub async fn run(
    local_disks: Arc<LocalDisks>,
    slot: u32,
    path: PathBuf,
    first_round: oneshot::Sender<()>,
) {
    let shared = &local_disks.slots.all[&slot];
    if std::mem::replace(&mut shared.facts.lock().is_watched, true) {
        return;
    }
    let mut watcher = Watcher::new(local_disks.clone(), slot, path);
    let mut first_round = Some(first_round);
    loop {
        watcher.round().await;
        drop(first_round.take());
        shared.rounds.send_modify(|rounds| *rounds += 1);
        // The timeout is the usual end of the pause.
        tokio::time::timeout(POLL_INTERVAL, shared.wake.notified())
            .await
            .ok();
    }
}

/// A disk is known by its *incarnation*, the id in its header.
struct Watcher {
    local_disks: Arc<LocalDisks>,
    slot: u32,
    address: String,
    path: PathBuf,
    /// Reaches whatever is at the path now.
    by_path: Arc<dyn platform::Disk>,
    /// The path without symbolic links, as far as they are known.
    resolved: PathBuf,
    /// The mount that has last contained `resolved`.
    mount: Option<u64>,
    /// The last glance, if the path has been inspected since.
    glance: Option<Glance>,
    retry_at: Option<Instant>,
    is_starting: bool,
    /// The access of the current data node.
    open: Option<Attachment>,
    /// The access of the last data node, while calls on it are still running.
    former: Option<Former>,
    /// The last disk that was in use.
    left: Option<String>,
    /// The last disk that has failed, and how. It must pass a write test before it returns.
    failed: Option<(String, DiskCondition)>,
    /// The last disk that has returned by itself, and when.
    returned: Option<(String, Instant)>,
}

struct Former {
    files: Arc<RevocableDisk>,
    file_system: u64,
    incarnation: String,
}

impl Watcher {
    fn new(local_disks: Arc<LocalDisks>, slot: u32, path: PathBuf) -> Self {
        // A disk that hung at the start has no inspection, so its links are unknown.
        let inspected = local_disks.slots.found.lock()[&path].drive.clone();
        let recorded = local_disks
            .identity
            .disk(slot)
            .and_then(|disk| disk.mount_point);
        let resolved = inspected.map(|drive| drive.path).or(recorded);
        Self {
            address: DiskId::new(&local_disks.identity.name, slot).address(),
            by_path: (local_disks.machine.disk_at)(&path),
            resolved: resolved.unwrap_or_else(|| path.clone()),
            local_disks,
            slot,
            path,
            mount: None,
            glance: None,
            retry_at: None,
            is_starting: true,
            open: None,
            former: None,
            left: None,
            failed: None,
            returned: None,
        }
    }

    /// Looks at the path until nothing more is to be done about it for now.
    async fn round(&mut self) {
        loop {
            // Read the mount table only if it is needed, because it can be long.
            if !self.is_in_use() {
                self.follow_mount().await;
            }
            let unmounted =
                until_other_mount(self.local_disks.clone(), self.resolved.clone(), self.mount);
            let is_done = tokio::select! {
                biased;
                is_done = self.poll_path() => Some(is_done),
                () = unmounted => None,
            };
            match is_done {
                Some(true) => break,
                Some(false) => {}
                None => self.close_missing_disk(),
            }
        }
        self.collect_former();
        let is_released = !self.is_in_use() && self.former.is_none();
        self.facts().is_released = is_released;
    }

    /// Notices if the path has another mount than before.
    async fn follow_mount(&mut self) {
        let Some(now) = mount_id(&self.local_disks.machine, &self.resolved).await else {
            return;
        };
        if self.mount.replace(now).is_some_and(|before| before != now) {
            self.close_missing_disk();
            // A file that is still open keeps the page cache of a lazily unmounted disk.
            self.collect_former();
            if self.former.is_none()
                && let Some(hold) = &mut self.facts().hold
            {
                hold.note_unmount();
            }
        }
    }

    /// Takes one step. Returns `false` if it has let go of a disk, and so another step must follow.
    async fn poll_path(&mut self) -> bool {
        // Ask this before the glance, because the formatting of an empty disk can create the node's
        // directory at any moment.
        let in_use = self.open.as_ref().filter(|open| open.is_in_use());
        let anchored = in_use.map(|open| open.drive.clone());
        let was_in_use = anchored.is_some();
        let file_systems = self.local_disks.machine.file_systems.clone();
        let directory = self.path.join(NODE_DIR);
        let begun = Instant::now();
        let glance = self.on_disk(move || {
            if let Some(drive) = anchored
                && file_systems.identify(&drive.existing)? != drive.directory
            {
                return Err(ErrorKind::NotFound.into());
            }
            file_systems.identify(&directory)
        });
        let glance = glance.await.map_err(|error| error.kind());
        if was_in_use {
            self.check_open_disk(glance).await;
            return self.is_in_use();
        }

        let request = self.facts().request.take();
        let is_due = self.glance.replace(glance) != Some(glance)
            || self.open.is_some()
            || request.is_some()
            // The disk has been reported as hanging, which only an inspection corrects.
            || begun.elapsed() >= RESPONDS_WITHIN
            || self.retry_at.is_some_and(|at| at <= Instant::now());
        if is_due {
            let occasion = match request {
                Some(SlotRequest::Attach { force }) => Occasion::Attach { force },
                Some(SlotRequest::Read) => Occasion::Read,
                _ if self.is_starting => Occasion::Start,
                _ => Occasion::Watch,
            };
            self.inspect_and_open(occasion).await;
            self.is_starting = false;
        }
        true
    }

    /// Lets go of the disk in use if it has left its path, or if another task asks for that.
    async fn check_open_disk(&mut self, glance: Glance) {
        // Any other error is a fault of the disk, which its data node detects.
        if glance == Err(ErrorKind::NotFound) {
            return self.close_missing_disk();
        }
        let Some(open) = &self.open else { return };
        let files = open.files.clone();
        let drive = open.drive.clone();
        self.glance = Some(glance);

        let node = self.local_disks.local_node(&self.address);
        let fault = node.fault.filter(|fault| *fault != DiskCondition::Hanging);
        let error = fault.map(|_| self.local_disks.nodes.failure(&self.address));
        let request = {
            let mut facts = self.facts();
            facts.error = error;
            if let Some(header) = node.disk_header {
                facts.last_drive = Some(drive);
                facts.last_header = Some(header);
                facts.is_present = true;
                facts.was_registered = true;
                if files.take_failed_sync() {
                    facts.add_hold(header.incarnation.to_string(), DiskHold::FailedSync);
                }
            }
            facts.failing_since = fault.map(|_| facts.failing_since.unwrap_or_else(Instant::now));
            let request = facts.request.take();
            // A faulty disk is attached by opening it anew, so the next step needs the request.
            if fault.is_some() && matches!(request, Some(SlotRequest::Attach { .. })) {
                facts.request = request;
            }
            request
        };
        let (condition, reason) = match (request, fault) {
            (Some(SlotRequest::Detach), _) => (DiskCondition::Detached, "it is detached".into()),
            (Some(SlotRequest::Read), _) => return,
            (Some(_), Some(fault)) => (fault, self.local_disks.nodes.failure(&self.address)),
            _ => return,
        };

        // Only a later change of the mount shows that the disk has been unmounted.
        self.mount = mount_id(&self.local_disks.machine, &self.resolved).await;
        tracing::warn!(path = %self.path.display(), reason,
            "the server has let go of a disk, so that it can be unmounted; `kvfs status` shows the \
             next step");
        self.close_disk(condition, &reason);
        self.retry_after(Duration::ZERO);
    }

    /// Inspects the path, and opens a data node on it if the rules allow that.
    async fn inspect_and_open(&mut self, occasion: Occasion) {
        let begun = Instant::now();
        let found = self.inspect().await;
        if self.is_in_use() {
            // The leader has begun to format the empty directory meanwhile.
            return;
        }
        self.local_disks
            .slots
            .found
            .lock()
            .insert(self.path.clone(), found.clone());
        if let Some(drive) = &found.drive {
            if drive.path != self.resolved {
                self.resolved.clone_from(&drive.path);
                self.mount = Some(drive.mount.id);
            }
            if found.disk_labels.is_some() {
                self.until_former_is_closed(drive).await;
            }
        }

        self.retry_at = None;
        let executed = self.execute(occasion, &found).await;
        let cause = executed.as_ref().err().map(anyhow::Error::root_cause);
        let kind = cause.and_then(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
        self.facts().is_denied = found.is_denied || kind == Some(ErrorKind::PermissionDenied);
        if let Err(error) = executed {
            self.facts().error = Some(error.root_cause().to_string());
            let reason = format!("{error:#}");
            let condition = self.condition_of(&found);
            if self.local_disks.nodes.failure(&self.address) != reason {
                tracing::error!(path = %self.path.display(), reason,
                    "a disk cannot be opened, will retry");
            }
            self.close_disk(condition, &reason);
            self.retry_after(begun.elapsed());
        }
    }

    /// Decides about an inspection, and acts. Fails if the disk should be tried again later.
    async fn execute(&mut self, occasion: Occasion, found: &Inspection) -> Result<()> {
        let disk = self
            .local_disks
            .identity
            .disk(self.slot)
            .context("it has no slot")?;
        let cluster = self.local_disks.network.address_book.own().cluster;
        let hold = self.facts().hold.clone();
        let verdict = service::decide(Facts {
            server: &self.local_disks.identity.name,
            cluster: cluster.as_deref(),
            disk: &disk,
            found,
            hold: hold.as_ref(),
            occasion,
        });
        match verdict {
            Verdict::Unreadable(_) => {}
            Verdict::Held(_) | Verdict::Use => self.facts().note_labels(found.disk_labels.clone()),
            Verdict::Foreign | Verdict::Absent | Verdict::Vacant => self.facts().note_labels(None),
        }

        let drive = || found.drive.clone().context("its mount is unknown");
        let incarnation = || incarnation_of(found).context("it has no disk header");
        let has_left_data_dir = self.facts().has_left_data_dir(found);
        match verdict {
            Verdict::Unreadable(_) => anyhow::bail!(found.error.clone().unwrap_or_default()),
            Verdict::Foreign => {
                let reason = "its path has the disk of another cluster, server or path";
                self.close_disk(DiskCondition::Foreign, reason);
                self.retry_after(Duration::ZERO);
            }
            Verdict::Absent => {
                let reason = format!("{} does not exist", self.path.display());
                self.close_disk(DiskCondition::Dead, &reason);
                self.retry_at = Some(Instant::now());
            }
            Verdict::Held(reason) => {
                self.facts().add_hold(incarnation()?, reason);
                let condition = if reason == DiskHold::Detached {
                    DiskCondition::Detached
                } else {
                    self.condition_of(found)
                };
                self.close_disk(condition, "it waits for `kvfs disk attach`");
            }
            Verdict::Vacant if has_left_data_dir => {
                let reason = "its former disk has the data directory, so restart the server";
                self.close_disk(DiskCondition::NotMounted, reason);
            }
            Verdict::Vacant => self.offer(drive()?).await?,
            Verdict::Use => {
                let incarnation = incarnation()?;
                let opened = self.open(occasion, drive()?, &incarnation).await;
                if opened.is_err() {
                    self.failed = Some((incarnation, self.condition_of(found)));
                } else if found.has_failed_sync && occasion == Occasion::Start {
                    self.facts().add_hold(incarnation, DiskHold::FailedSync);
                }
                opened?;
            }
        }
        Ok(())
    }

    /// Opens a data node on an empty directory, so that the leader can format it.
    async fn offer(&mut self, drive: Drive) -> Result<()> {
        let is_kept_out = self.facts().is_accepting_other_than(&drive, Instant::now());
        if is_kept_out {
            let reason = "another disk was being accepted at its path a moment ago";
            self.close_disk(DiskCondition::Empty, reason);
            self.retry_at = Some(Instant::now());
            return Ok(());
        }
        let offered = self.open.as_ref();
        if offered.is_some_and(|open| open.drive.is_same(&drive)) {
            return Ok(());
        }
        self.close_disk(DiskCondition::Empty, "its disk is being opened");
        self.local_disks.nodes.forget_problem(&self.address);
        let open = Attachment::of_empty(
            self.inspector(),
            self.by_path.clone(),
            &self.path,
            drive,
            (self.local_disks.identity.name.clone(), self.slot),
        );
        let files = self.open.insert(open).files.clone();
        self.local_disks.nodes.open_on(&self.address, files).await
    }

    /// Checks the slot's own disk, and opens its data node.
    async fn open(&mut self, occasion: Occasion, drive: Drive, incarnation: &str) -> Result<()> {
        let is_attached = matches!(occasion, Occasion::Attach { .. });
        let failed = self.failed.as_ref();
        let has_failed = failed.is_some_and(|(disk, _)| disk == incarnation);
        if self.open.is_some() {
            self.close_disk(DiskCondition::Empty, "its disk is being opened");
        }
        if is_attached {
            self.local_disks
                .identity
                .change_disk(self.slot, |disk| disk.detached = None)?;
            self.facts().hold = None;
        }
        if is_attached || !has_failed {
            self.local_disks.nodes.forget_problem(&self.address);
        }

        let file_systems = self.local_disks.machine.file_systems.clone();
        let by_path = self.by_path.clone();
        let own = incarnation.to_string();
        let anchor = move || Attachment::of_formatted(&*file_systems, by_path, drive, own);
        let open = self.on_disk(anchor).await?;
        let files = self.open.insert(open).files.clone();
        self.facts().is_released = false;

        let checked = files.clone();
        let path = self.path.clone();
        if is_attached {
            let remove = move || attachment::remove_marker(&*checked, &path);
            self.on_disk(remove).await?;
        } else if has_failed && occasion != Occasion::Read {
            let test = move || attachment::test_writes(&*checked, &path);
            self.on_disk(test).await.context("testing its writes")?;
        }
        self.local_disks.nodes.open_on(&self.address, files).await?;

        self.failed = None;
        if is_attached {
            self.returned = None;
        } else if self.left.as_deref() == Some(incarnation) {
            self.returned = Some((incarnation.into(), Instant::now()));
        }
        if !self.is_starting {
            tracing::warn!(path = %self.path.display(), "a disk is back, and is used again");
        }
        Ok(())
    }

    fn close_missing_disk(&mut self) {
        if self.is_in_use() {
            tracing::warn!(path = %self.path.display(),
                "a disk is no longer at its path, so the server has let go of it; `kvfs status` \
                 shows the next step");
        }
        self.close_disk(DiskCondition::NotMounted, "it is no longer at its path");
        self.glance = None;
    }

    /// Ends the current data node, if there is one, and reports the disk in this condition.
    fn close_disk(&mut self, condition: DiskCondition, reason: &str) {
        let node = self.local_disks.local_node(&self.address);
        // Revoke the files first. Dropping the node would close them on this thread, and may hang.
        if let Some(open) = &self.open {
            open.files.revoke();
        }
        self.local_disks
            .nodes
            .close(&self.address, condition, reason);
        self.facts().failing_since = None;
        let Some(open) = self.open.take() else { return };

        let current = node
            .disk_header
            .map(|header| header.incarnation.to_string());
        let Some(incarnation) = current.or(open.incarnation) else {
            return;
        };
        if let Some(header) = node.disk_header {
            self.facts().last_header = Some(header);
            self.left = Some(incarnation.clone());
            if let Some(fault) = node.fault {
                self.note_failure(&incarnation, fault);
            }
        }
        self.former = Some(Former {
            files: open.files,
            file_system: open.drive.directory.file_system,
            incarnation,
        });
        self.collect_former();
    }

    fn note_failure(&mut self, incarnation: &str, fault: DiskCondition) {
        let returned = self.returned.as_ref();
        let returned = returned.filter(|(disk, _)| disk == incarnation);
        if service::has_failed_again(returned.map(|(_, time)| time.elapsed())) {
            self.facts()
                .add_hold(incarnation.into(), DiskHold::FailedAgain);
        }
        // This condition is only shown after an inspection, so the disk no longer hangs then.
        let condition = match fault {
            DiskCondition::ReadOnly => fault,
            _ => DiskCondition::Dead,
        };
        self.failed = Some((incarnation.into(), condition));
    }

    /// Returns the condition to report for a disk that was found, but is not opened.
    fn condition_of(&self, found: &Inspection) -> DiskCondition {
        let incarnation = incarnation_of(found);
        let failed = self.failed.as_ref();
        let failed = failed.filter(|(disk, _)| Some(disk) == incarnation.as_ref());
        failed.map_or(DiskCondition::Dead, |(_, condition)| *condition)
    }

    /// Records a failed sync of the former data node, and forgets that node once it has ended.
    fn collect_former(&mut self) {
        let Some(former) = &self.former else { return };
        // Ask this first. If it is true, no sync can fail after the next line.
        let is_closed = former.files.is_closed();
        if former.files.take_failed_sync() {
            let incarnation = former.incarnation.clone();
            self.facts().add_hold(incarnation, DiskHold::FailedSync);
        }
        if is_closed {
            self.former = None;
        }
    }

    /// Waits until the former data node can no longer change this drive.
    async fn until_former_is_closed(&mut self, drive: &Drive) {
        let begun = Instant::now();
        let is_on_drive = |former: &Former| former.file_system == drive.directory.file_system;
        self.collect_former();
        while self.former.as_ref().is_some_and(is_on_drive) {
            tokio::time::sleep(CLOSED_EVERY).await;
            if begun.elapsed() >= RESPONDS_WITHIN {
                self.local_disks.nodes.report_hanging(&self.address);
            }
            self.collect_former();
        }
    }

    async fn inspect(&self) -> Inspection {
        let inspector = self.inspector();
        let by_path = self.by_path.clone();
        let path = self.path.clone();
        let found = self.on_disk(move || Ok(inspector.inspect(by_path, &path)));
        found
            .await
            .unwrap_or_else(|error| inspection::failed(&error))
    }

    /// Runs a job for the path. Reports the disk as hanging if that takes long.
    async fn on_disk<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut done = pin!(platform::disk::run(&*self.by_path, job));
        if let Ok(result) = tokio::time::timeout(RESPONDS_WITHIN, &mut done).await {
            return result;
        }
        self.local_disks.nodes.report_hanging(&self.address);
        done.await
    }

    /// Plans the next inspection after an attempt of this length, unless the disk needs a command.
    fn retry_after(&mut self, attempt: Duration) {
        let is_held = self.facts().held_for().is_some();
        let pause = RETRY.max(attempt * RETRY_FACTOR).min(RETRY * RETRY_FACTOR);
        self.retry_at = (!is_held).then(|| Instant::now() + pause);
    }

    fn is_in_use(&self) -> bool {
        self.open.as_ref().is_some_and(Attachment::is_in_use)
    }

    fn inspector(&self) -> Inspector {
        Inspector::new(
            &self.local_disks.machine,
            &self.local_disks.identity.data_dir,
        )
    }

    fn facts(&self) -> MutexGuard<'_, SlotFacts> {
        self.local_disks.slots.all[&self.slot].facts.lock()
    }
}

fn incarnation_of(found: &Inspection) -> Option<String> {
    let labels = found.disk_labels.as_ref()?;
    Some(labels.disk_header.incarnation.to_string())
}

/// Returns the id of the mount that contains a path, unless the system cannot say.
async fn mount_id(machine: &Platform, resolved: &Path) -> Option<u64> {
    let file_systems = machine.file_systems.clone();
    let resolved = resolved.to_path_buf();
    let mount = platform::disk::run(&*machine.disk, move || file_systems.mount_of(&resolved));
    Some(mount.await.ok()?.id)
}

/// Waits until a path has another mount than `known`. Never returns if that is `None`.
async fn until_other_mount(local_disks: Arc<LocalDisks>, resolved: PathBuf, known: Option<u64>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = mount_id(&local_disks.machine, &resolved).await;
        if now.zip(known).is_some_and(|(now, known)| now != known) {
            return;
        }
    }
}
