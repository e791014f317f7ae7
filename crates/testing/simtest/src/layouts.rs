//! Changes the disks of a store with any layout, which means any number and size of servers and
//! disks. Compares what `kvfs status` says with an [`oracle`] that inspects the disks.
//!
//! 1. The status never claims that the data survives more failures than it does. Once the store has
//!    settled, it does not claim fewer either.
//! 2. Moving data for a drain, a join or a rewrite of objects never weakens the protection: as many
//!    disks may fail as before, and the loss of a server that was survivable stays so. The
//!    exception is that the operator has removed a disk which this protection needed.
//! 3. An advised command succeeds, or says that free space is missing. The advice does not run in a
//!    circle. A disk that has failed twice can be attached if it works again, and not otherwise.

pub mod oracle;
mod properties;
mod script;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin_api::endpoints::LABEL_NODE;
use admin_api::endpoints::requests::WhichNode;
use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use domain::member::DiskId;
use domain::redundancy::COPIED_BYTES;
use domain::registry::NodeLabels;
use http::Method;
use sim::mounts::MountFault;
use sim::process_id::ProcessId::Server;
use sim::random::Random;
use tokio::time::sleep;

use self::oracle::{Truth, path};
pub use self::script::{Event, Place, Script};
use crate::notes::Notes;
use crate::site::{Machine, REPAIR_AFTER, SCALED_RESERVE_BYTES, Shape, Site};

/// The lengths of the test's objects. The checks tell the chunks of objects from those of metadata
/// backups by these lengths. `LARGE` is just long enough to be erasure-coded.
const SMALL: usize = 3001;
const LARGE: usize = COPIED_BYTES as usize + 1;

/// Time after which the leader knows that a disk is down.
const NOTICED_AFTER: Duration = Duration::from_secs(15);

/// Time within which garbage collection must release replaced data that nobody reads.
const TRASH_EMPTY_WITHIN: Duration = Duration::from_secs(60);

const ATTACH: &str = "kvfs disk attach";
const REMOVE: &str = "kvfs disk remove";

type Outcome<T = ()> = Result<T, String>;

struct Run<'a> {
    site: Site,
    notes: &'a mut Notes,
    /// The capacity of the working disks, in MiB.
    disks: BTreeMap<Place, u64>,
    /// The disks that have come back after a failure.
    returned: BTreeSet<Place>,
    /// The length of each acknowledged object, by its number.
    objects: BTreeMap<u64, usize>,
    /// The failures that the objects must continue to survive.
    baseline: Option<Truth>,
}

pub(crate) async fn run(seed: u64, script: &Script, notes: &mut Notes) -> Outcome {
    notes.add(format!("{script:?}"));
    let counts: Vec<_> = script.servers.iter().map(Vec::len).collect();
    let shape = Shape {
        is_scaled: true,
        ..Shape::of(counts.leak())
    };
    let mut run = Run {
        site: Site::start(seed, shape).await?,
        notes,
        disks: BTreeMap::new(),
        returned: BTreeSet::new(),
        objects: BTreeMap::new(),
        baseline: None,
    };
    for (server, disks) in script.servers.iter().enumerate() {
        run.set_sizes(server, disks);
        run.set_weights(server).await?;
    }
    sleep(Duration::from_secs(3)).await;
    let space = run.status().await?.space.ok_or("the status has no space")?;
    run.put(SMALL, 12).await;
    run.put(
        LARGE,
        space.usable_bytes / 100 * script.full_percent / LARGE as u64,
    )
    .await;
    run.settle().await?;

    for event in &script.events {
        run.notes.add(format!("{event:?}"));
        run.notes.counts.faults += 1;
        run.baseline = None;
        Box::pin(run.apply(event)).await?;
    }
    run.read_all().await
}

impl Run<'_> {
    async fn apply(&mut self, event: &Event) -> Outcome {
        let may_fail = Truth::of(&self.units(), &self.site)
            .disks_may_fail
            .unwrap_or(0) as u32;
        match event {
            Event::Grow => self.grow().await,
            Event::Join(disks) => self.join(disks).await,
            Event::Unplug(places) => self.unplug(places, may_fail).await,
            Event::Remove(place) | Event::Lose(place) | Event::Replace(place)
                if may_fail == 0 || !self.disks.contains_key(place) =>
            {
                Ok(())
            }
            Event::Remove(place) => self.remove(*place).await,
            Event::Lose(place) => {
                self.kill(*place);
                sleep(NOTICED_AFTER + REPAIR_AFTER).await;
                self.follow_advice().await
            }
            Event::Replace(place) => self.replace(*place).await,
        }
    }

    async fn join(&mut self, disks: &[u64]) -> Outcome {
        let server = self.site.machines.len();
        self.baseline = Some(self.truth());
        self.site
            .machines
            .insert(server, Machine::new(disks.len(), None));
        self.site.switch_on(server);
        self.set_sizes(server, disks);
        self.set_weights(server).await?;
        self.follow_advice().await
    }

    async fn grow(&mut self) -> Outcome {
        self.baseline = Some(self.truth());
        for (place, free_space) in self.disks.clone() {
            self.plug_in(place, free_space + 1000);
        }
        match self.settle().await?.data.misplaced {
            0 => Ok(()),
            count => Err(self.with_status(format!("{count} units do not move")).await),
        }
    }

    async fn unplug(&mut self, places: &[Place], may_fail: u32) -> Outcome {
        let before = self.disks.clone();
        for place in places {
            self.kill(*place);
        }
        sleep(NOTICED_AFTER).await;
        let status = self.observe().await?;
        let failed = (before.len() - self.disks.len()) as u32;
        if let Some(left) = may_fail.checked_sub(failed)
            && (status.data.state == DataState::Unreadable
                || status.data.disks_may_fail < Some(left))
        {
            return Err(format!(
                "the status promises too little: {:?}",
                status.verdict
            ));
        }

        for (place, free_space) in before {
            self.plug_in(place, free_space);
        }
        sleep(NOTICED_AFTER).await;
        // A disk that has failed twice does not return by itself.
        for warning in self.status().await?.warnings {
            let command = warning.next.and_then(|step| step.command);
            if let Some(line) = command.filter(|line| line.starts_with(ATTACH)) {
                self.attach(&line).await?;
            }
        }
        self.returned.extend(places);
        self.settle().await.map(drop)
    }

    /// Runs an advised `kvfs disk attach`, which must succeed exactly if the disk works. The status
    /// may only advise it for a disk that has failed twice.
    async fn attach(&mut self, line: &str) -> Outcome {
        let is_named = |place: &Place| line == format!("{ATTACH} {}", name(*place));
        if !self.returned.iter().any(is_named) {
            return Err(format!("`{line}` is advised after the first failure"));
        }
        let works = self.disks.keys().any(is_named);
        self.notes.counts.attached += u64::from(works);
        match self.command(line).await? {
            Ok(()) if !works => Err(format!("`{line}` accepts a dead disk")),
            Err(refusal) if works => Err(format!("the advice is refused: {refusal}")),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    async fn remove(&mut self, place: Place) -> Outcome {
        if self.can_spread_without(place) {
            self.baseline = Some(self.truth());
        }
        let line = format!("{REMOVE} {}", name(place));
        if self.command(&line).await?.is_ok() {
            self.disks.remove(&place);
        }
        self.settle().await.map(drop)
    }

    async fn replace(&mut self, place @ (server, _): Place) -> Outcome {
        let free_space = self.disks[&place];
        self.kill(place);
        sleep(NOTICED_AFTER).await;
        let first = self.notes.counts.operations + 1;
        self.put(LARGE, u64::MAX).await;

        self.site.cluster.stop(Server(server)).await;
        self.site.exchange_for_used_disk(server, &path(place));
        self.plug_in(place, free_space);
        self.site.switch_on(server);
        sleep(NOTICED_AFTER).await;
        self.command(&format!("kvfs disk replace {}", name(place)))
            .await??;
        sleep(Duration::from_secs(3)).await;
        self.set_weights(server).await?;
        let status = self.settle().await?;
        self.check_conversions(&status, first)
    }

    /// Runs the commands that the status advises as its next step, until it advises none.
    async fn follow_advice(&mut self) -> Outcome {
        let mut followed = BTreeSet::new();
        loop {
            let step = self
                .settle()
                .await?
                .verdict
                .and_then(|verdict| verdict.next);
            let Some(text) = step
                .map(|step| step.text)
                .filter(|text| text.contains("`kvfs "))
            else {
                return Ok(());
            };
            if !followed.insert(text.clone()) {
                let problem = format!("the advice runs in a circle: {text}");
                return Err(self.with_status(problem).await);
            }
            self.baseline = Some(self.truth());
            let quoted = text.split('`').skip(1).step_by(2);
            let (attaches, others): (Vec<_>, Vec<_>) = quoted
                .filter(|line| line.starts_with("kvfs "))
                .partition(|line| line.starts_with(ATTACH));
            // The operator first tries to keep the dead disk, and then follows the other advice.
            for line in attaches {
                self.attach(line).await?;
            }
            if others.is_empty() {
                return Ok(());
            }
            for line in others {
                let mut outcome = self.command(line).await?;
                // A removal shows its conversion and asks. Without a terminal, it needs `--yes`.
                let confirmed = format!("{line} --yes");
                if matches!(&outcome, Err(refusal) if refusal.contains(&confirmed)) {
                    outcome = self.command(&confirmed).await?;
                }
                match outcome {
                    Ok(()) => self.notes.counts.removed += u64::from(line.starts_with(REMOVE)),
                    Err(refusal) if refusal.contains("room") => return Ok(()),
                    Err(refusal) => return Err(format!("the advice is refused: {refusal}")),
                }
            }
            self.until_trash_is_empty().await?;
        }
    }

    /// Waits until garbage collection has released the stripes that a rewrite has replaced. As the
    /// advice says, the warning about these stripes stays until then.
    async fn until_trash_is_empty(&self) -> Outcome {
        for _ in 0..TRASH_EMPTY_WITHIN.as_secs() {
            if self.observe().await?.trash == 0 {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        let problem = "garbage collection does not release the replaced data".into();
        Err(self.with_status(problem).await)
    }

    /// Runs a command, which must not hang. The inner result is an error if the store refuses the
    /// command.
    async fn command(&mut self, line: &str) -> Outcome<Outcome> {
        let output = self.site.run(0, line).await;
        self.notes
            .add(format!("$ {line}: {} {}", output.code, output.error));
        match output.code {
            0 => Ok(Ok(())),
            4 => Ok(Err(output.error)),
            _ => Err(self
                .with_status(format!("`{line}` fails: {}", output.error))
                .await),
        }
    }

    async fn status(&self) -> Outcome<ClusterStatus> {
        // Retry, because a join can move the leadership.
        for _ in 0..10 {
            if let Ok(status) = self.site.status(0).await {
                return Ok(status);
            }
            sleep(Duration::from_secs(1)).await;
        }
        self.site.status(0).await
    }

    async fn with_status(&self, problem: String) -> String {
        problem + "\n" + &self.site.run(0, "kvfs status --verbose").await.text
    }

    /// Puts this many objects, or as many as fit.
    async fn put(&mut self, length: usize, count: u64) {
        for _ in 0..count {
            self.notes.counts.operations += 1;
            let number = self.notes.counts.operations;
            let key = number.to_string();
            let put = self.site.clients[0].send(Method::PUT, key.as_bytes(), body(number, length));
            if let Err(error) = put.await {
                self.notes
                    .add(format!("put {number}: {:.80}", error.to_string()));
                return;
            }
            self.objects.insert(number, length);
        }
    }

    async fn read_all(&self) -> Outcome {
        for (number, length) in &self.objects {
            let key = number.to_string();
            let found = self.site.clients[0].send(Method::GET, key.as_bytes(), "".into());
            if found.await.map_err(|error| format!("get {key}: {error}"))? != body(*number, *length)
            {
                return Err(format!("object {key} has other bytes"));
            }
        }
        Ok(())
    }

    fn kill(&mut self, place: Place) {
        self.disks.remove(&place);
        self.site
            .mounts(place.0)
            .fail(&path(place), MountFault::Dead);
    }

    fn plug_in(&mut self, place: Place, free_space: u64) {
        self.disks.insert(place, free_space);
        let size = MountFault::Small(SCALED_RESERVE_BYTES + (free_space << 20));
        self.site.mounts(place.0).fail(&path(place), size);
    }

    fn set_sizes(&mut self, server: usize, disks: &[u64]) {
        for (nth, free_space) in disks.iter().enumerate() {
            self.plug_in((server, nth), *free_space);
        }
    }

    /// Sets the placement weights of a server's disks explicitly, because the server would round
    /// the weights of such small disks to 1.
    async fn set_weights(&self, server: usize) -> Outcome {
        let admin = self.site.clients[0].admin();
        for ((_, nth), free_space) in self.disks.range((server, 0)..(server + 1, 0)) {
            let address = DiskId::new(&Server(server).to_string(), *nth as u32 + 1).address();
            let labels = NodeLabels {
                weight: Some(*free_space as u32),
                ..NodeLabels::default()
            };
            let mut attempts = 0..30;
            while let Err(error) = admin
                .call(&LABEL_NODE, &WhichNode::new(&address), &labels)
                .await
            {
                attempts.next().ok_or(error.to_string())?;
                sleep(Duration::from_secs(2)).await;
            }
        }
        Ok(())
    }
}

fn name(place: Place) -> String {
    format!("{}:{}", Server(place.0), path(place).display())
}

/// Returns content whose shards all differ, so that none is deduplicated. Most bytes are zero,
/// because generating random ones would take most of the test's time. The first 4 KiB are all
/// random, because the gateway compresses a body whose beginning shrinks.
fn body(number: u64, length: usize) -> bytes::Bytes {
    let mut random = Random::new(number);
    let mut bytes = vec![0; length];
    for block in bytes.chunks_exact_mut(2048) {
        block[..8].copy_from_slice(&random.number().to_le_bytes());
    }
    for word in bytes.chunks_exact_mut(8).take(512) {
        word.copy_from_slice(&random.number().to_le_bytes());
    }
    bytes.into()
}
