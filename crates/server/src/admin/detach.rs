//! Takes disks out of service and back: at an operator's command, and after a failure.
//!
//! Either way, the leader first confirms that no object depends on the disk. So a failed disk with
//! the last copies stays open, and serves what it still can. The disk's watcher does the rest.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::STATUS;
use admin_api::endpoints::requests::WhichDisk;
use admin_api::endpoints::responses::{DiskChange, DiskCondition, DiskHold, DiskSwap, Mount};
use admin_api::status::servers::Check;
use admin_api::status::{NodeInfo, WrongDirectory};
use anyhow::{Context, Result, bail};
use domain::member::{DiskId, server_of};
use domain::view::Health;
use health::advice::replacement;
use membership::disks::refill;
use objects::Objects;
use tokio::time::{Instant, timeout};

use crate::admin::check;
use crate::disks::slot_states::{SlotRequest, SlotState};
use crate::disks::{LocalDisks, mounts};
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, Request, SHORT_TIMEOUT};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::status::report::{self, Reporter};

/// A server lets go of a disk that has been failing for this long. A shorter fault, such as the
/// reset of a link, then does not cost a new opening, which reads the index of the whole disk.
const RELEASE_AFTER: Duration = Duration::from_secs(10);

/// Interval between checks for such disks, and between checks whether a detached disk is closed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Time for which an attach waits for the disk to open. A large disk continues in the background.
const OPENS_WITHIN: Duration = Duration::from_secs(30);

/// Time for which a detach waits for the leader, which counts a silent disk as down after 5 s.
const DOWN_WITHIN: Duration = Duration::from_secs(20);

/// The change, or the reason why the disk's server has refused it.
pub type Outcome = Result<DiskChange, String>;

/// Detaches, attaches and releases the disks of this server.
pub struct DiskCommands {
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub local_disks: Arc<LocalDisks>,
    pub reporter: Arc<Reporter>,
}

/// Handles `kvfs disk detach` on any server.
pub async fn detach(network: &Network, disk: WhichDisk) -> Result<DiskChange, AdminError> {
    forward(network, disk, Request::Detach).await
}

/// Handles `kvfs disk attach` on any server. It needs no leader, because a recovery of the metadata
/// may depend on the disk.
pub async fn attach(network: &Network, disk: WhichDisk) -> Result<DiskChange, AdminError> {
    forward(network, disk, Request::Attach).await
}

/// Detaches a disk of this server.
pub async fn detach_own(commands: &DiskCommands, disk: WhichDisk) -> Result<Outcome> {
    let own = OwnDisk::find(commands, &disk.addr).await?;
    let name = &own.name;
    let mount = own.mount()?;
    if mount.swap == DiskSwap::DataDirectory {
        let step = replacement::new_disk(&commands.identity.name, &mount);
        return Ok(Err(format!(
            "{name} cannot be unmounted while its server runs. To replace it, {step}"
        )));
    }
    // A disk that is away is detached too, so that it stays unused when it returns.
    let header = mounts::disk_header(&commands.local_disks, own.slot).or(commands
        .local_disks
        .slots
        .facts(own.slot)
        .last_header);
    let record = commands
        .identity
        .disk(own.slot)
        .context("it has no such disk")?;
    let incarnation = header.map(|header| header.incarnation.to_string());
    let incarnation = incarnation.or(record.incarnation);
    let Some(incarnation) = incarnation.filter(|_| mount.condition != DiskCondition::Empty) else {
        return Ok(Err(format!(
            "{name} was not detached, because the store has no data on the disk there; `kvfs \
             status` shows the next step"
        )));
    };
    let recorded = record.detached;
    if recorded.as_ref() == Some(&incarnation) {
        return own.outcome(false, false);
    }

    let asked = check::ask_without_disk(&commands.network, &commands.leader, &disk.addr);
    let forecast = if disk.force {
        // The result only serves the warning about uploads, so do without it if there is no leader.
        timeout(SHORT_TIMEOUT, asked)
            .await
            .ok()
            .and_then(Result::ok)
    } else {
        Some(asked.await?)
    };
    let refusal = |why: &str| {
        format!(
            "{name} was not detached, because {why}. Wait until `kvfs status` shows no repair, \
             move the data away with `kvfs disk drain`, or accept that with --force"
        )
    };
    if let Some(check) = forecast.as_ref().filter(|_| !disk.force) {
        if may_be_needed(&commands.leader, &disk.addr, check).await {
            return Ok(Err(refusal(
                "it may have the last copies of some objects, or some are already unreadable",
            )));
        }
        if let Some(pending) = &check.pending {
            bail!(
                "{name} was not detached, because the other copies are not certain yet \
                 ({pending}). Try again later, or accept that with --force"
            );
        }
    }

    commands
        .identity
        .change_disk(own.slot, |disk| disk.detached = Some(incarnation.clone()))?;
    own.shared
        .facts
        .lock()
        .add_hold(incarnation, DiskHold::Detached);
    own.request(SlotRequest::Detach, SHORT_TIMEOUT).await;

    // A check reserves nothing, so another disk may have been detached at the same time. Of two
    // such commands, at least one sees the other now.
    if !disk.force {
        let checked = check::ask_now(&commands.network, &commands.leader).await;
        let is_confirmed = match &checked {
            Ok(check) => !may_be_needed(&commands.leader, &disk.addr, check).await,
            Err(_) => false,
        };
        if !is_confirmed {
            own.undo_detach().await?;
            checked.with_context(|| format!("{name} was not detached"))?;
            return Ok(Err(refusal("another disk has just stopped too")));
        }
    }
    let is_released = own.shared.facts.lock().is_released;
    if !is_released {
        tokio::time::sleep(POLL_INTERVAL).await;
        commands.local_disks.slots.reinspect().await;
    }
    // Otherwise a script could find the store safe, and go on to the next disk. After the timeout,
    // the disk is detached all the same.
    timeout(DOWN_WITHIN, until_down(&commands.leader, &disk.addr))
        .await
        .ok();
    let stops_uploads = forecast.is_some_and(|check| !check.failure_forecast.can_write);
    own.outcome(true, stops_uploads)
}

/// Attaches a disk of this server.
pub async fn attach_own(commands: &DiskCommands, disk: WhichDisk) -> Result<Outcome> {
    let own = OwnDisk::find(commands, &disk.addr).await?;
    let before = own.mount()?;
    if before.condition == DiskCondition::Good {
        let node = registered(&commands.leader, &disk.addr).await;
        if node.is_some_and(|node| node.directory == Some(WrongDirectory::Other)) {
            return Ok(Err(format!(
                "{} was rolled back or given up, so only `kvfs disk replace` returns it",
                own.name
            )));
        }
        return own.outcome(false, false);
    }
    let is_cached = |mount: &Mount| mount.hold == Some(DiskHold::FailedSync) && !disk.force;
    let is_requested = !is_cached(&before);
    if is_requested {
        let attach = SlotRequest::Attach { force: disk.force };
        own.request(attach, OPENS_WITHIN).await;
        // A hanging disk must not be attached by surprise when it responds some day.
        let mut facts = own.shared.facts.lock();
        facts.request.take_if(|request| *request == attach);
    }
    // A disk with a failed sync must not be written, but it may have the last copies by now.
    let is_for_reads = !is_requested && {
        let checked = timeout(
            SHORT_TIMEOUT,
            check::ask_now(&commands.network, &commands.leader),
        )
        .await;
        !matches!(checked, Ok(Ok(check)) if check.failure_forecast.has_all_data)
    };
    if is_for_reads {
        own.request(SlotRequest::Read, OPENS_WITHIN).await;
    }

    let name = &own.name;
    let after = own.mount()?;
    let is_open = commands.local_disks.nodes.disk_header(&disk.addr).is_some();
    let serves_reads = is_open && after.condition == DiskCondition::ReadOnly;
    if is_for_reads && serves_reads && before.is_released {
        own.outcome(true, false)
    } else if is_cached(&after) {
        Ok(Err(format!(
            "a sync has failed on {name}, so the page cache may hold data that the disk lacks. \
             Unmount the disk for a few seconds, check its file system, and mount it again. If you \
             have done that or rebooted, and the server has not noticed it, add --force"
        )))
    } else if is_requested && (after.condition == DiskCondition::Good || serves_reads) {
        own.outcome(true, false)
    } else {
        Ok(Err(format!(
            "{name} {}, so it cannot be attached; `kvfs status` shows the next step",
            after.condition.phrase()
        )))
    }
}

/// Lets go of the failed disks on which no object depends, until the future is dropped.
pub async fn release_failed(commands: Arc<DiskCommands>, objects: Objects) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let failed = failed_slots(&commands.identity, &commands.local_disks, &objects);
        if failed.is_empty() {
            continue;
        }
        let begun = Instant::now();
        let checked = check::ask_now(&commands.network, &commands.leader).await;
        if !checked.is_ok_and(|check| refill::has_all_data(&check)) {
            tokio::time::sleep(check::pause_after(begun).max(RELEASE_AFTER)).await;
            continue;
        }
        for shared in failed {
            let mut facts = shared.facts.lock();
            facts.request.get_or_insert(SlotRequest::Release);
            shared.wake.notify_one();
        }
    }
}

/// Returns the slots whose disks have been failing for a while, and could be closed.
fn failed_slots<'a>(
    identity: &'a ServerIdentity,
    local_disks: &'a LocalDisks,
    objects: &Objects,
) -> Vec<&'a SlotState> {
    let has_failed = |shared: &SlotState| {
        let since = shared.facts.lock().failing_since;
        since.is_some_and(|since| since.elapsed() >= RELEASE_AFTER)
    };
    let view = objects.view();
    if view.outdated.is_some() || !local_disks.slots.all.values().any(has_failed) {
        return Vec::new();
    }
    let candidates = mounts::current(local_disks).into_iter().filter(|mount| {
        // The leader's forecast only leaves out the disks that it knows to be down.
        let address = DiskId::new(&identity.name, mount.slot).address();
        let node = view.nodes.iter().find(|node| node.addr == address);
        node.is_none_or(|node| node.health == Health::Down) && mount.swap != DiskSwap::DataDirectory
    });
    let slots = candidates.filter_map(|mount| local_disks.slots.all.get(&mount.slot));
    slots.filter(|shared| has_failed(shared)).collect()
}

/// Returns whether objects may depend on the disk with this address. `check` leaves that disk out,
/// but covers the whole store, so it also fails for objects that were lost before.
async fn may_be_needed(leader: &ToLeader, address: &str, check: &Check) -> bool {
    if check.failure_forecast.has_all_data {
        return false;
    }
    let node = registered(leader, address).await;
    node.is_none_or(|node| node.copies > 0)
}

/// Waits until the leader counts the disk with this address as down, or does not report on it.
async fn until_down(leader: &ToLeader, address: &str) {
    while registered(leader, address)
        .await
        .is_some_and(|node| node.health != Health::Down)
    {
        tokio::time::sleep(POLL_INTERVAL / 2).await;
    }
}

/// Returns the data node with this address, if the leader responds soon and lists it.
async fn registered(leader: &ToLeader, address: &str) -> Option<NodeInfo> {
    let admin = leader.admin();
    let status = timeout(SHORT_TIMEOUT, admin.fetch(&STATUS)).await;
    let mut nodes = status.ok()?.ok()?.nodes.into_iter();
    nodes.find(|node| node.addr == address)
}

/// Sends a request to the server of a disk. A caller that cannot list the disks, because there is
/// no leader, gives `SERVER:PATH` as the address.
async fn forward(
    network: &Network,
    disk: WhichDisk,
    request: fn(WhichDisk) -> Request,
) -> Result<DiskChange, AdminError> {
    let roster = network.roster();
    let address = disk.addr.as_str();
    let unknown =
        || AdminError::NotFound(format!("there is no disk {address}; see `kvfs disk list`"));
    let (named, path) = address.split_once(':').unzip();
    let server = server_of(address).or(named);
    let server = server.filter(|server| roster.addresses.contains_key(*server));
    let server = server.ok_or_else(unknown)?;
    let Some(peer) = roster.up.get(server) else {
        return Err(AdminError::Unavailable(format!(
            "{server} does not respond; start it first"
        )));
    };
    let mut mounts = peer.report.mounts.iter();
    let slot = DiskId::from_address(address).map(|disk| disk.slot);
    let is_named = |mount: &Mount| {
        Some(mount.slot) == slot
            || path.is_some_and(|path| Path::new(path) == Path::new(&mount.path))
    };
    let mount = mounts.find(|mount| mount.slot > 0 && is_named(mount));
    let mount = mount.ok_or_else(unknown)?;
    let request = request(WhichDisk {
        addr: DiskId::new(server, mount.slot).address(),
        force: disk.force,
    });
    let outcome = calls::send::<Outcome>(network, server, request).await;
    let outcome = outcome.map_err(|error| AdminError::Unavailable(format!("{error:#}")))?;
    outcome.map_err(AdminError::Conflict)
}

/// A disk of this server, during a command.
struct OwnDisk<'a> {
    commands: &'a DiskCommands,
    shared: &'a SlotState,
    slot: u32,
    /// The disk as `SERVER:PATH`.
    name: String,
}

impl<'a> OwnDisk<'a> {
    /// Finds a disk by its address, after a fresh look at its path.
    async fn find(commands: &'a DiskCommands, address: &str) -> Result<Self> {
        let slot = DiskId::from_address(address)
            .context("the address has no slot")?
            .slot;
        let shared = commands
            .local_disks
            .slots
            .all
            .get(&slot)
            .context("it has no such disk")?;
        commands.local_disks.slots.reinspect().await;
        let mut own = Self {
            commands,
            shared,
            slot,
            name: String::new(),
        };
        own.name = format!("{}:{}", commands.identity.name, own.mount()?.path);
        Ok(own)
    }

    fn mount(&self) -> Result<Mount> {
        let mut mounts = mounts::current(&self.commands.local_disks).into_iter();
        let own = mounts.find(|mount| mount.slot == self.slot);
        own.context("it has no such disk")
    }

    /// Leaves a request for the watcher, and waits up to `limit` for it to be executed.
    async fn request(&self, request: SlotRequest, limit: Duration) {
        self.shared.facts.lock().request = Some(request);
        // After a timeout, the description of the disk shows how far the watcher has got.
        timeout(limit, self.shared.reinspect()).await.ok();
    }

    /// Takes back a detach, even if the disk cannot be opened at the moment.
    async fn undo_detach(&self) -> Result<()> {
        self.commands
            .identity
            .change_disk(self.slot, |disk| disk.detached = None)
            .with_context(|| format!("{} stays detached; run `kvfs disk attach`", self.name))?;
        self.shared
            .facts
            .lock()
            .hold
            .take_if(|hold| hold.reason == DiskHold::Detached);
        self.request(SlotRequest::Attach { force: false }, OPENS_WITHIN)
            .await;
        Ok(())
    }

    fn outcome(&self, changed: bool, stops_uploads: bool) -> Result<Outcome> {
        report::refresh(&self.commands.reporter);
        Ok(Ok(DiskChange {
            disk: self.mount()?,
            changed,
            stops_uploads,
        }))
    }
}
