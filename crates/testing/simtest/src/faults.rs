//! Temporary faults that occur while requests run.

use std::time::Duration;

use platform::Disk;
use sim::cluster::{BootError, Cluster, NODE_RESERVE_BYTES};
use sim::process_id::ProcessId;
use sim::random::Random;
use tokio_util::sync::CancellationToken;

/// Time of a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// At the n-th change of the affected disks, which is not executed.
    Change(u64),
    /// After this number of milliseconds.
    Ms(u64),
}

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// All machines lose power.
    PowerCut(When),
    /// One machine fails and restarts.
    Down {
        /// The machine.
        who: ProcessId,
        /// If true, it loses power. Otherwise, its process is killed with `kill -9`.
        power: bool,
        /// Time of the failure.
        when: When,
        /// Duration in milliseconds.
        for_ms: u64,
    },
    /// The network loses and repeats messages. The number is the probability in 1/1000.
    Loss(u64),
    /// Two machines cannot reach each other for a number of milliseconds.
    Partition(ProcessId, ProcessId, u64),
    /// The disk of a node is full while the requests run, and for this number of milliseconds
    /// afterwards.
    Full(ProcessId, u64),
    /// The n-th sync of a machine's disk fails.
    SyncFails(ProcessId, u64),
}

impl Fault {
    /// Returns a random fault for a cluster of `nodes` data nodes.
    pub fn draw(random: &mut Random, nodes: usize) -> Self {
        let node = ProcessId::Node(random.below(nodes as u64) as usize);
        let any = *random.pick(&[node, node, ProcessId::COORDINATOR, ProcessId::GATEWAY]);
        match random.below(100) {
            0..40 => Self::PowerCut(When::draw(random, 400)),
            40..70 => Self::Down {
                who: any,
                power: random.chance(600),
                // The gateway never writes to its disk, so fail it after a delay instead of at a
                // write.
                when: if any == ProcessId::GATEWAY {
                    When::Ms(random.below(20))
                } else {
                    When::draw(random, 60)
                },
                // The longest outage outlasts a gateway's retries of requests to a coordinator, so
                // that some requests fail.
                for_ms: *random.pick(&[0, 10, 500, 3000, 15_000]),
            },
            70..80 => Self::Loss(10 + random.below(200)),
            80..90 => {
                let (one, other) = *random.pick(&[
                    (ProcessId::GATEWAY, node),
                    (ProcessId::COORDINATOR, node),
                    (ProcessId::GATEWAY, ProcessId::COORDINATOR),
                ]);
                Self::Partition(one, other, *random.pick(&[100, 3000, 20_000]))
            }
            90..96 => Self::Full(
                ProcessId::Node(random.below(nodes as u64) as usize),
                random.below(5000),
            ),
            _ => Self::SyncFails(ProcessId::COORDINATOR, 1 + random.below(40)),
        }
    }

    /// Returns a fault of the same kinds for a cluster of `count` servers.
    pub fn draw_for_servers(random: &mut Random, count: usize) -> Self {
        let nth = random.below(count as u64) as usize;
        let mut fault = Self::draw(random, count);
        match &mut fault {
            Self::PowerCut(_) | Self::Loss(_) => {}
            Self::Down { who, .. } | Self::Full(who, _) | Self::SyncFails(who, _) => {
                *who = ProcessId::Server(nth)
            }
            Self::Partition(one, other, _) => {
                *one = ProcessId::Server(nth);
                *other = ProcessId::Server((nth + 1) % count);
            }
        }
        fault
    }

    /// Causes the fault, waits until its end, and restarts failed machines. `over` is cancelled
    /// when the concurrent requests have ended.
    pub async fn run(self, cluster: Cluster, over: CancellationToken) -> Result<(), BootError> {
        match self {
            Self::PowerCut(when) => {
                let all = cluster.power().all();
                when.cut(&cluster, &all, true, &over).await;
            }
            Self::Down {
                who,
                power,
                when,
                for_ms,
            } => {
                if when.cut(&cluster, &[who], power, &over).await && who != ProcessId::GATEWAY {
                    tokio::time::sleep(Duration::from_millis(for_ms)).await;
                    return boot_if_down(&cluster, who).await;
                }
            }
            Self::Loss(per_mille) => {
                cluster.network().set_loss(per_mille);
                over.cancelled().await;
                cluster.network().set_loss(0);
            }
            Self::Partition(one, other, for_ms) => {
                cluster.network().set_cut(one, other, true);
                tokio::time::sleep(Duration::from_millis(for_ms)).await;
                cluster.network().set_cut(one, other, false);
            }
            Self::Full(who, for_ms) => {
                let disk = cluster.power().disk(who).clone();
                let Ok(space) = disk.space("/".as_ref()) else {
                    return Ok(());
                };
                disk.set_capacity(space.total - space.free + NODE_RESERVE_BYTES);
                over.cancelled().await;
                tokio::time::sleep(Duration::from_millis(for_ms)).await;
                disk.set_capacity(space.total);
            }
            Self::SyncFails(who, nth) => {
                let disk = cluster.power().disk(who);
                disk.fail_sync(nth);
                over.cancelled().await;
                disk.fail_sync(u64::MAX >> 1);
            }
        }

        Ok(())
    }
}

async fn boot_if_down(cluster: &Cluster, who: ProcessId) -> Result<(), BootError> {
    if cluster.power().process(who).is_over() {
        cluster.boot(who).await
    } else {
        Ok(())
    }
}

impl When {
    /// Returns a random moment: at one of the next `reach` changes of the disks, or within 20 ms.
    pub fn draw(random: &mut Random, reach: u64) -> Self {
        if random.chance(800) {
            Self::Change(1 + random.below(1 + random.clone().below(reach)))
        } else {
            Self::Ms(random.below(20))
        }
    }

    /// Ends the processes of `machines` at the chosen time. Returns false if the requests ended
    /// before.
    async fn cut(
        self,
        cluster: &Cluster,
        machines: &[ProcessId],
        power: bool,
        over: &CancellationToken,
    ) -> bool {
        let process = cluster.power().process(machines[0]);
        match self {
            Self::Change(n) => {
                cluster.power().cut_at_change(machines, n);
                tokio::select! {
                    biased;
                    () = process.ended() => return true,
                    () = over.cancelled() => {}
                }
                cluster.power().disarm();
                false
            }
            Self::Ms(ms) => {
                tokio::select! {
                    biased;
                    () = tokio::time::sleep(Duration::from_millis(ms)) => {}
                    () = over.cancelled() => return false,
                }
                if power {
                    cluster.cut(machines)
                } else {
                    machines.iter().for_each(|who| cluster.kill(*who))
                }
                true
            }
        }
    }
}
