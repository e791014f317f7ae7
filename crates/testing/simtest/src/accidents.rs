//! Random accidents that destroy no device, and an operator who runs commands that nobody advised.
//!
//! A seed chooses the hardware and a few accidents: disks stall, devices are set back to a
//! snapshot, bytes of the log replicas are damaged, or the data directory moves. The data directory
//! holds a server's metadata. Log replicas are copies of the recent Raft log that a store with one
//! voter keeps on its data disks. In such a store, the data directory is often lost right after the
//! accident, because that is the moment at which a recovery is most easily misled. A run fails if
//! it breaks one of these properties:
//!
//! 1. If a recovery says `complete`, it has every acknowledged change. The only exception is a
//!    change of which no surviving device has any trace. Such recoveries are counted.
//! 2. If the metadata has diverged into two histories and the operator has chosen one, no later
//!    step returns to the other one.
//! 3. No command makes a working store unavailable, unless the operator has forced it.
//!
//! A recovery that always warned of a possible loss would satisfy the first property. So it must
//! also say `complete` if the loss of the data directory was the only accident.

mod commands;
mod devices;
mod ledger;
mod recoveries;

use std::path::PathBuf;
use std::time::Duration;

use sim::configs::SERVER_DIR;
use sim::random::Random;

use self::ledger::{Excuse, Ledger};
use crate::notes::Notes;
use crate::site::{Output, Shape, Site};

/// The numbers of disks in each server. The seeds take turns among these.
const LAYOUTS: [&[usize]; 10] = [
    &[2],
    &[2, 2],
    &[4],
    &[3, 1, 1],
    &[1],
    &[2, 1],
    &[3],
    &[2, 2, 2],
    &[5],
    &[3, 1, 1, 1],
];

/// Maximum number of accidents in a run.
const ROUNDS: usize = 3;

/// The operator interrupts a command after this time.
const PATIENCE: Duration = Duration::from_secs(90);

/// Something that happens to a working store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accident {
    /// The only voter loses its data directory, and nothing else happens.
    PlainLoss,
    /// Some or all data disks stop responding for a while.
    Stall,
    /// Some devices are set back to a snapshot.
    Rollback,
    /// Bits of the log replicas flip, or their sectors become unreadable.
    Damage,
    /// The data directory moves onto a data disk.
    Move,
    /// The operator runs a command that the status has not advised.
    Command,
    /// The operator recovers a server that is only cut off from the others, and must then choose
    /// between its metadata and theirs.
    Split,
}

/// The state of one run.
struct Run<'a> {
    site: Site,
    random: Random,
    notes: &'a mut Notes,
    ledger: Ledger,
    /// The data directory of the first server.
    data_dir: PathBuf,
    /// The accidents so far, including the current one.
    accidents: Vec<Accident>,
}

/// Runs a seed, and describes the first property that it breaks.
pub(crate) async fn run(seed: u64, notes: &mut Notes) -> Result<(), String> {
    let disks = LAYOUTS[seed as usize % LAYOUTS.len()];
    notes.add(format!("disks {disks:?}"));
    let mut run = Run {
        site: Site::start(seed, Shape::of(disks)).await?,
        random: Random::new(seed),
        notes,
        ledger: Ledger::default(),
        data_dir: SERVER_DIR.into(),
        accidents: Vec::new(),
    };

    for _ in 0..ROUNDS {
        // The pause lets a new or recovered store write its backup and start its log replicas.
        pass(15).await;
        run.make_changes(None).await;
        let accident = run.choose_accident();
        run.accidents.push(accident);
        run.notes.counts.faults += 1;
        run.note(format!("{accident:?}"));
        let can_continue = Box::pin(run.suffer(accident))
            .await
            .map_err(|error| format!("after {:?} on {disks:?}: {error}", run.accidents))?;
        if !can_continue {
            break;
        }
    }
    Ok(())
}

impl Run<'_> {
    fn choose_accident(&mut self) -> Accident {
        use Accident::{Command, Damage, Move, PlainLoss, Rollback, Split, Stall};
        let mut choices = if self.has_one_voter() {
            vec![
                PlainLoss, Stall, Stall, Rollback, Rollback, Rollback, Damage, Move, Command,
            ]
        } else {
            vec![Command, Command, Command, Rollback, Split]
        };
        choices.retain(|choice| *choice != Move || !self.accidents.contains(&Move));
        *self.random.pick(&choices)
    }

    /// Causes an accident, and brings the store back into service. Returns whether the run can
    /// continue with another accident.
    async fn suffer(&mut self, accident: Accident) -> Result<bool, String> {
        match accident {
            Accident::Command => return self.run_unadvised_command().await.map(|()| false),
            Accident::Split => return self.split_and_choose().await.map(|()| false),
            Accident::Rollback => self.roll_back().await,
            Accident::PlainLoss => self.lose_data_dir(),
            Accident::Stall => {
                self.stall_disks().await;
                self.lose_data_dir();
            }
            Accident::Damage => {
                self.lose_data_dir();
                self.damage_log_replicas();
            }
            Accident::Move => {
                self.move_data_dir().await?;
                self.lose_data_dir();
            }
        }
        self.get_the_store_back().await
    }

    /// Sends a few random changes to a running server.
    async fn make_changes(&mut self, excuse: Option<Excuse>) {
        let Some(&server) = self.site.running().first() else {
            return;
        };
        let client = &self.site.clients[server];
        let before = self.ledger.len();
        if self.ledger.put(client, excuse).await {
            for _ in 0..self.random.below(6) {
                if self.random.chance(600) {
                    self.ledger.put(client, excuse).await;
                } else {
                    self.ledger
                        .change_metadata(client, &mut self.random, excuse)
                        .await;
                }
            }
        }
        self.note(format!("changes {before}..{}", self.ledger.len()));
    }

    /// Runs a command line, and interrupts it if it does not end.
    async fn command(&mut self, server: usize, line: &str) -> Output {
        let output = tokio::time::timeout(PATIENCE, self.site.run(server, line)).await;
        let output = output.unwrap_or_else(|_| Output {
            code: 130,
            text: String::new(),
            error: "interrupted".into(),
        });
        self.note(format!(
            "$ {line}: exit code {} {}",
            output.code, output.error
        ));
        output
    }

    fn has_one_voter(&self) -> bool {
        self.site.machines.len() < 3
    }

    fn note(&mut self, what: String) {
        let seconds = self.site.cluster.clock().monotonic().as_secs_f32();
        self.notes.add(format!("{seconds:.1} s: {what}"));
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}
