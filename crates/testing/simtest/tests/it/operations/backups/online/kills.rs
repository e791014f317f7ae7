//! Kills the command and the servers at random points of a restore, while a client reads and writes
//! on each server. Repeating the command must finish the restore, and the clients must see a single
//! switch from the later state to the earlier one.
//!
//! The seed also selects the kind of restore, so four consecutive seeds cover a rollback and new
//! machines, each with one server and with three.

use std::cell::{Cell, RefCell};

use domain::view::Health;
use futures_util::future::join_all;
use sim::random::Random;
use tokio::time::timeout;

use super::*;
use crate::support::{MS, logging, seeds};

/// Maximum number of runs of the command that suffer a fault.
const FAULTY_RUNS: usize = 3;

/// Maximum number of runs after the last fault. The first may still meet a server that is starting,
/// or a plan that the server is making for a killed command.
const FINAL_RUNS: usize = 3;

/// The point of a restore after which a fault happens.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Planning,
    Switching,
    Copying,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Command,
    Server(usize),
    ServerAndCommand(usize),
    /// This machine loses its power at a change of its disks.
    Power(usize),
    AllPower,
}

/// What the clients have seen.
#[derive(Default)]
struct Clients {
    /// Whether any server has responded with the restored state.
    has_switched: Cell<bool>,
    /// Number of objects that the clients have tried to write.
    writes: Cell<u64>,
    /// The objects that the replaced state has acknowledged, which the restore must remove.
    replaced: RefCell<Vec<u64>>,
    /// The objects that the restored state has acknowledged, which must stay.
    kept: RefCell<Vec<u64>>,
}

#[test]
fn repeated_command_finishes_a_killed_restore() {
    run_seeds(4);
}

#[test]
#[ignore = "soak test"]
fn repeated_command_finishes_a_killed_restore_soak() {
    run_seeds(200);
}

fn run_seeds(count: u64) {
    let _logging = logging();
    for seed in seeds(count) {
        on_one_thread(Box::pin(run(seed)));
    }
}

async fn run(seed: u64) {
    let shape = if seed & 1 == 0 { ONE } else { THREE };
    let is_rollback = seed & 2 == 0;
    let flags = if is_rollback { "--rollback" } else { "" };
    println!("seed {seed}: disks {:?}, flags {flags:?}", shape.disks);
    let store = Box::pin(BackedUp::start(seed, shape)).await;
    if !is_rollback {
        store.replace_machines().await;
    }

    let site = &store.site;
    let mut random = Random::new(seed);
    let clients = Clients::default();
    let mut loops = Vec::new();
    for server in site.machines.keys() {
        loops.push(clients.run(site, *server, is_rollback, random.fork()));
    }
    let supervisor = supervise(site, random.fork());
    tokio::select! {
        biased;
        () = Box::pin(restore(&store, flags, &clients, &mut random)) => {}
        _ = join_all(loops) => unreachable!("the clients never end"),
        () = supervisor => unreachable!("the supervisor never ends"),
    }

    store.assert_at(Moment::Earlier, site.running()).await;
    for key in clients.replaced.take() {
        assert_eq!(get(site, 0, key).await.unwrap(), None, "object {key}");
    }
    for key in clients.kept.take() {
        read(site, 0, key..key + 1).await;
    }
}

/// Does the work of the operator.
async fn restore(store: &BackedUp, flags: &str, clients: &Clients, random: &mut Random) {
    let site = &store.site;
    let servers = site.machines.len() as u64;
    for run in 0.. {
        assert!(run < FAULTY_RUNS + FINAL_RUNS, "the restore does not end");
        let command = store.command(random.below(servers) as usize, flags);
        let ended = if run < FAULTY_RUNS {
            tokio::select! {
                biased;
                () = strike(site, &command, random) => None,
                ended = Box::pin(command.run()) => Some(ended),
            }
        } else {
            pass(5 * SECOND).await;
            Some(Box::pin(command.run()).await)
        };
        site.cluster.power().disarm();
        if ended.is_some_and(is_complete) {
            break;
        }
        pass(random.below(3000) as u32 * MS).await;
    }

    for nth in site.machines.keys() {
        site.clients[*nth].until_serving().await.unwrap();
    }
    until(site, 0, |status| {
        let are_up = status.nodes.iter().all(|node| node.health == Health::Up);
        are_up && !clients.kept.borrow().is_empty()
    })
    .await;
    let repeated = store.command(random.below(servers) as usize, flags);
    repeated.expect(Outcome::AlreadyRestored).await;
    assert!(store.is_on_hold().await);
    expect(site, 0, "kvfs cluster resume", 0, "no longer on hold").await;
    assert!(!store.is_on_hold().await);
}

/// Causes one random fault. Returns if that fault kills the command, and otherwise never.
async fn strike(site: &Site, command: &Recover<'_>, random: &mut Random) {
    use Phase::{Copying, Planning, Switching};
    let victim = random.below(site.machines.len() as u64) as usize;
    let phase = *random.pick(&[Planning, Switching, Switching, Copying]);
    let fault = *random.pick(&[
        Fault::Command,
        Fault::Server(victim),
        Fault::ServerAndCommand(victim),
        Fault::Power(victim),
        Fault::AllPower,
    ]);
    // Each phase begins with several short steps, so small values get a larger share.
    let scale = *random.pick(&[1, 1, 8]);
    let (duration_ms, changes) = match phase {
        Planning => (1200, 40),
        Switching => (5000, 400),
        Copying => (400, 40),
    };
    let delay = random.below(duration_ms / scale) as u32 * MS;
    let change = 1 + random.below(changes / scale);
    println!("  {fault:?} while {phase:?}, after {delay:?} or at change {change}");

    match phase {
        Planning => {}
        Switching => command.applying.notified().await,
        Copying => command.copying.notified().await,
    }
    let power = site.cluster.power();
    match fault {
        Fault::Power(nth) => power.cut_at_change(&[Server(nth)], change),
        Fault::AllPower => {
            let all = Vec::from_iter(site.machines.keys().map(|nth| Server(*nth)));
            power.cut_at_change(&all, change);
        }
        Fault::Server(nth) | Fault::ServerAndCommand(nth) => {
            pass(delay).await;
            site.cluster.kill(Server(nth));
        }
        Fault::Command => pass(delay).await,
    }
    if !matches!(fault, Fault::Command | Fault::ServerAndCommand(_)) {
        std::future::pending::<()>().await;
    }
}

/// Returns whether a run of the command has completed the restore. Panics if its result would keep
/// an operator from repeating it.
fn is_complete(ended: Result<Report>) -> bool {
    let restored = match ended {
        Ok(restored) => restored,
        Err(error) => {
            let text = format!("{error:#}");
            println!("  the command has failed: {text}");
            let is_temporary = kind_of(&error) == Some(AdminErrorKind::Unavailable);
            assert!(is_temporary || text.contains("nothing was changed"));
            return false;
        }
    };
    assert!(!restored.has_lost_objects, "{restored:?}");
    // A plan is refused while one of its servers is down.
    if restored.outcome == Outcome::Refused {
        println!("  the plan was refused: {:?}", restored.plan);
        return false;
    }
    true
}

/// Starts each killed server again, usually within a few seconds.
async fn supervise(site: &Site, mut random: Random) {
    loop {
        pass(500 * MS).await;
        let down = site.cluster.down();
        for nth in site.machines.keys() {
            assert_eq!(site.cluster.exit(Server(*nth)), None, "server {nth}");
            if down.contains(&Server(*nth)) && random.chance(400) {
                site.switch_on(*nth);
            }
        }
    }
}

impl Clients {
    /// Reads and writes on one server, for ever.
    async fn run(&self, site: &Site, server: usize, is_rollback: bool, mut random: Random) {
        loop {
            pass((100 + random.below(400) as u32) * MS).await;
            let had_switched = self.has_switched.get();
            let written = if random.chance(250) {
                self.write(site, server).await
            } else {
                None
            };
            if had_switched {
                self.kept.borrow_mut().extend(written);
            }

            let may_be_later = is_rollback && !self.has_switched.get();
            match observe(site, server, *random.pick(&CHANGED_KEYS)).await {
                Some(Moment::Later) => {
                    assert!(may_be_later, "server {server} serves the replaced state");
                    self.replaced.borrow_mut().extend(written);
                }
                Some(Moment::Earlier) if !self.has_switched.replace(true) => {
                    Box::pin(assert_has_data(site, server)).await;
                }
                _ => {}
            }
        }
    }

    /// Writes a new object, and returns its key if the server has acknowledged it.
    async fn write(&self, site: &Site, server: usize) -> Option<u64> {
        let key = 100 + self.writes.replace(self.writes.get() + 1);
        let name = key.to_string();
        let sent = site.clients[server].send(Method::PUT, name.as_bytes(), body(key).into());
        matches!(timeout(2 * SECOND, sent).await, Ok(Ok(_))).then_some(key)
    }
}

/// Asserts that a server that has served the restored state does not report missing data. It may
/// have been killed since.
async fn assert_has_data(site: &Site, server: usize) {
    if let Ok(Ok(status)) = timeout(2 * SECOND, site.status(server)).await {
        let mut codes = status.warnings.iter().map(|warning| warning.code);
        assert!(
            !codes.any(|code| code == WarningCode::DataRestoreNeeded),
            "server {server} serves before the data is back"
        );
    }
}
