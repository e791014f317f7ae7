//! How coordinators form a group, and why they never form two.
//!
//! # Initializing a group
//!
//! Every coordinator starts with the same list of addresses. An *empty* one, whose directory has no
//! metadata yet, asks all others for their state. **Only if all of them are empty and have the same
//! list** does the one with the lowest address initialize the group. It generates the cluster id,
//! saves the list, assigns a member id to each of the others, and gives openraft the first
//! membership. The others wait.
//!
//! So a coordinator with an empty directory never initializes a second group while others are
//! members of one. It reports this and waits until an operator adds it with `kvfs coord members
//! add` or `replace`. It then gets a new id. If two of three coordinators lose their disks, the
//! third still reports its cluster, so the two do not initialize another.
//!
//! If the initializer crashes, it continues with the saved list after its restart. If it loses its
//! disk before it has finished, the others are members without a group. They contain no data, and
//! an operator must empty their directories.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use platform::clock::Clock;
use platform::disk::Disk;
use platform::entropy::Entropy;
use platform::sync::{Mutex, watch};
use tokio::task::JoinHandle;

use crate::discovery::Discovery;
use crate::error::ConsensusError;
use crate::failure::Failure;
use crate::group::opening;
use crate::group::{Group, Member};
use crate::identity::Identity;
use crate::raft::running::spawn_uncancellable;
use crate::raft::transport::{self, Transport};
use crate::settings::Settings;
use crate::wire::{self, ClusterKey, MemberState, Message, PeerResponse};

/// Interval between requests of an empty coordinator to the others.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// Time in which the other coordinators must respond.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Configuration of a coordinator in a group.
pub struct FormationConfig {
    /// Directory and settings of the group.
    pub settings: Settings,
    /// The address at which the others reach this coordinator.
    pub own: String,
    /// All coordinators that initialize the group, including this one. If the list is empty, the
    /// coordinator waits until it is added.
    pub peers: Vec<String>,
    /// Sends messages to the others.
    pub transport: Arc<dyn Transport>,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// Randomness for the cluster id.
    pub entropy: Arc<dyn Entropy>,
    /// Returns how an operator makes the coordinator with this address a member.
    pub advise: fn(NonMember, &str) -> String,
}

/// A situation in which a coordinator stays outside its group until an operator acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NonMember {
    /// It is not in the list of the initial members.
    Unlisted,
    /// It is in that list and has no metadata, but the others already have a group.
    GroupExists,
    /// It has no metadata, and gets the messages for a member.
    Addressed,
}

/// Prepares the directory `dir` so that its coordinator initializes a group with itself as the only
/// member, regardless of its configured list of peers. Others can be added later. `own` is its
/// address. Blocks.
///
/// Fails if the directory contains files of a coordinator, so that no second group is initialized.
pub fn init(
    dir: &Path,
    disk: &dyn Disk,
    own: &str,
    entropy: &dyn Entropy,
) -> Result<ClusterKey, ConsensusError> {
    let doing = || format!("preparing {}", dir.display());
    let prepare = || {
        disk.create_dir_all(dir)?;
        let _lock = disk.lock(dir)?;
        if disk
            .list(dir)?
            .iter()
            .any(|name| ["identity", "tables.redb", "log"].contains(&name.as_str()))
        {
            return Err(io::Error::other(
                "it already holds the metadata of a coordinator; choose an empty directory",
            ));
        }
        let key = ClusterKey {
            cluster: entropy.u128().max(1),
            generation: 1,
        };
        Identity {
            key,
            node: 1,
            initial_members: vec![(1, own.to_string())],
        }
        .write(disk, dir)?;
        Ok(key)
    };

    prepare().map_err(ConsensusError::storage(doing()))
}

/// A coordinator that is a member of a group, or will become one. Clones share their state.
#[derive(Clone)]
pub struct Formation {
    inner: Arc<Inner>,
}

struct Inner {
    config: FormationConfig,
    state: watch::Sender<FormationState>,
    /// Serializes changes of the state.
    turn: tokio::sync::Mutex<()>,
    discovery: Arc<Discovery>,
    /// Initializes the group if that is needed, and then keeps looking for members whose addresses
    /// have changed.
    task: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Clone)]
enum FormationState {
    /// Not a member yet, with the reason.
    Waiting(String),
    Member(ClusterKey, u64, Group),
    Failed(String),
}

impl Formation {
    /// Starts the coordinator. If it is a member, its group is open when this returns. Otherwise it
    /// starts to ask the others.
    pub fn start(mut config: FormationConfig) -> BoxFuture<'static, Result<Self, ConsensusError>> {
        Box::pin(async move {
            config.peers.sort();
            config.peers.dedup();
            Failure::new(&config.settings.dir, config.disk.clone()).check_marker()?;
            let identity = Self::known(&config).map_err(ConsensusError::storage(
                "reading the coordinator's identity",
            ))?;
            let waiting =
                FormationState::Waiting("it has not heard from the other coordinators yet".into());
            let formation = Self {
                inner: Arc::new(Inner {
                    discovery: Arc::new(Discovery::new(config.transport.clone())),
                    config,
                    state: watch::Sender::new(waiting),
                    turn: tokio::sync::Mutex::default(),
                    task: Mutex::default(),
                }),
            };

            if let Some(identity) = identity {
                formation.open(identity).await?;
            }
            let task = tokio::spawn(formation.clone().run());
            formation.inner.task.lock().replace(task);
            Ok(formation)
        })
    }

    fn known(config: &FormationConfig) -> io::Result<Option<Identity>> {
        config.disk.create_dir_all(&config.settings.dir)?;
        opening::ensure_no_unfinished_restore(&config.settings.dir, config.disk.as_ref())?;
        let known = Identity::read(config.disk.as_ref(), &config.settings.dir)?;
        let mut files = config.disk.list(&config.settings.dir)?.into_iter();
        if known.is_none() && files.any(|name| name == "tables.redb") {
            return Err(io::Error::other(
                "this directory holds the metadata of a coordinator without a group, or its file \
                `identity` was lost: start it as it was \
                 started before, or keep this directory and name a new one",
            ));
        }
        Ok(known)
    }

    /// Returns the group, if this coordinator is a member.
    pub fn group(&self) -> Option<Group> {
        match &self.inner.state.get() {
            FormationState::Member(_, _, group) => Some(group.clone()),
            _ => None,
        }
    }

    /// Returns the reason why this coordinator is not a member yet.
    pub fn waiting(&self) -> Option<String> {
        match &self.inner.state.get() {
            FormationState::Waiting(why) | FormationState::Failed(why) => Some(why.clone()),
            FormationState::Member(..) => None,
        }
    }

    /// Waits until this coordinator is a member. Fails if its group could not be opened.
    pub fn joined(&self) -> BoxFuture<'_, Result<Group, ConsensusError>> {
        Box::pin(async move {
            let mut state = self.inner.state.subscribe();
            let settled = state
                .wait_for(|state| !matches!(state, FormationState::Waiting(_)))
                .await;
            match settled {
                Ok(FormationState::Member(_, _, group)) => Ok(group),
                Ok(FormationState::Failed(why)) => Err(ConsensusError::Raft {
                    doing: "joining the group",
                    why,
                }),
                _ => Err(ConsensusError::Raft {
                    doing: "joining the group",
                    why: "it was given up".into(),
                }),
            }
        })
    }

    /// Handles a message of another coordinator. Errors are returned as a refusal with a reason.
    pub fn handle(&self, bytes: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            let response = match wire::decode::<Message>(&bytes) {
                Ok(message) => self.respond_to(message).await,
                Err(why) => PeerResponse::Refused(why),
            };
            wire::encode(&response)
        })
    }

    async fn respond_to(&self, message: Message) -> PeerResponse {
        match message {
            Message::GetState => PeerResponse::State(self.state()),
            Message::Join(key, node) => {
                let formation = self.clone();
                // If the caller disconnects, opening the files must still complete.
                let sat = spawn_uncancellable(async move {
                    formation
                        .sit(Identity {
                            key,
                            node,
                            initial_members: Vec::new(),
                        })
                        .await
                })
                .await;
                match sat {
                    Ok(Ok(())) => PeerResponse::Member,
                    Ok(Err(error)) => PeerResponse::Refused(error.to_string()),
                    Err(error) => PeerResponse::Refused(error.to_string()),
                }
            }
            Message::Member { key, from, to, ask } => {
                let state = self.inner.state.get();
                match state {
                    FormationState::Member(mine, me, group) if mine == key && me == to => {
                        group.respond_to(from, ask).await
                    }
                    FormationState::Member(mine, me, _) => PeerResponse::Refused(format!(
                        "{} is coordinator {me} of cluster {:032x} in generation {}, not \
                        coordinator {to} of {:032x} in {}",
                        self.inner.config.own,
                        mine.cluster,
                        mine.generation,
                        key.cluster,
                        key.generation
                    )),
                    FormationState::Waiting(_) | FormationState::Failed(_) => {
                        PeerResponse::Refused(format!(
                            "{} is not a member: it is new, or it lost its disk; {}",
                            self.inner.config.own,
                            self.advice(NonMember::Addressed)
                        ))
                    }
                }
            }
        }
    }

    fn advice(&self, situation: NonMember) -> String {
        let config = &self.inner.config;
        (config.advise)(situation, &config.own)
    }

    fn state(&self) -> MemberState {
        match &self.inner.state.get() {
            FormationState::Member(key, node, _) => MemberState::Member(*key, *node),
            _ => MemberState::Uninitialized(self.inner.config.peers.clone()),
        }
    }

    /// Durably makes this coordinator the member that `identity` describes. Can be repeated safely.
    async fn sit(&self, identity: Identity) -> Result<(), ConsensusError> {
        let refused = |why: String| ConsensusError::Raft {
            doing: "joining the group",
            why,
        };

        let _turn = self.inner.turn.lock().await;
        if let FormationState::Member(key, node, _) = &self.inner.state.get() {
            return if *key == identity.key && *node == identity.node {
                Ok(())
            } else {
                Err(refused(format!(
                    "{} is coordinator {node} already",
                    self.inner.config.own
                )))
            };
        }

        let (disk, dir) = (
            self.inner.config.disk.clone(),
            self.inner.config.settings.dir.clone(),
        );
        let written = identity.clone();
        let write = platform::disk::run(&*self.inner.config.disk, move || {
            written.write(disk.as_ref(), &dir)
        });
        write.await.map_err(ConsensusError::storage(
            "writing the coordinator's identity",
        ))?;
        self.open(identity).await
    }

    async fn open(&self, identity: Identity) -> Result<(), ConsensusError> {
        let config = &self.inner.config;
        let member = Member {
            identity: identity.clone(),
            transport: self.inner.discovery.clone(),
        };

        let opened = Group::open_member(
            config.settings.clone(),
            member,
            config.disk.clone(),
            config.clock.clone(),
        )
        .await;
        let state = match &opened {
            Ok(group) => FormationState::Member(identity.key, identity.node, group.clone()),
            Err(error) => FormationState::Failed(error.to_string()),
        };

        self.inner.state.send_replace(state);
        opened.map(drop)
    }

    async fn run(self) {
        self.initialize().await;
        if let Some(group) = self.group() {
            let config = &self.inner.config;
            let configured = [&config.peers[..], std::slice::from_ref(&config.own)].concat();
            self.inner.discovery.run(group, &configured).await;
        }
    }

    /// Tries to initialize the group, and returns once this coordinator is a member of an
    /// initialized group.
    async fn initialize(&self) {
        loop {
            let initialized = match self.group() {
                Some(group) if group.is_initialized() => return,
                Some(_) => self.finish_initialization().await.is_ok(),
                None => self.try_to_initialize().await,
            };
            if !initialized {
                tokio::time::sleep(ASK_EVERY).await;
            }
        }
    }

    /// Initializes the group if all others are empty and this coordinator has the lowest address.
    /// Returns `true` if it did.
    async fn try_to_initialize(&self) -> bool {
        let config = &self.inner.config;
        let verdict = if config.peers.contains(&config.own) {
            self.may_initialize().await
        } else if config.peers.is_empty() {
            // A joining `kvfs server` has no list of peers. The leader adds it without an
            // operator's help.
            Err("it has not been added to the group yet".into())
        } else {
            Err(format!(
                "it is not an initial member; {}",
                self.advice(NonMember::Unlisted)
            ))
        };

        match verdict {
            Ok(()) => {}
            Err(why) => {
                self.inner.state.send_if_modified(|state| match state {
                    FormationState::Waiting(known) if *known != why => {
                        tracing::info!(why, "this coordinator is waiting");
                        *known = why;
                        true
                    }
                    _ => false,
                });
                return false;
            }
        }

        let key = ClusterKey {
            cluster: config.entropy.u128().max(1),
            generation: 1,
        };

        let initial_members = (1..).zip(config.peers.iter().cloned()).collect();
        tracing::info!(
            cluster = format!("{:032x}", key.cluster),
            "initializing the group of coordinators"
        );
        self.sit(Identity {
            key,
            node: 1,
            initial_members,
        })
        .await
        .is_ok()
            && self.finish_initialization().await.is_ok()
    }

    /// Returns an error with the reason if this coordinator must not initialize the group.
    async fn may_initialize(&self) -> Result<(), String> {
        let config = &self.inner.config;
        let others: Vec<_> = config
            .peers
            .iter()
            .filter(|peer| **peer != config.own)
            .collect();
        let responses = join_all(others.iter().map(|peer| {
            transport::send_request(
                config.transport.as_ref(),
                peer,
                &Message::GetState,
                PEER_TIMEOUT,
            )
        }));
        let mut problem = None;
        for (peer, response) in others.iter().zip(responses.await) {
            match response {
                Ok(PeerResponse::State(MemberState::Uninitialized(list)))
                    if list == config.peers => {}
                Ok(PeerResponse::State(MemberState::Uninitialized(list))) => {
                    let other = format!(
                        "{peer} was given another list of coordinators: {}",
                        list.join(", ")
                    );
                    problem.get_or_insert(other);
                }
                Ok(PeerResponse::State(MemberState::Member(key, node))) => {
                    return Err(format!(
                        "{peer} is coordinator {node} of cluster {:032x}, so this one is new or \
                        has lost its disk; no second group is initialized. {}",
                        key.cluster,
                        self.advice(NonMember::GroupExists)
                    ));
                }
                Ok(other) => {
                    _ = problem.get_or_insert(format!(
                        "{peer} does not respond as a coordinator: {other:?}"
                    ))
                }
                Err(error) => _ = problem.get_or_insert(error.to_string()),
            }
        }

        match problem {
            Some(problem) => Err(format!(
                "all coordinators in the list must respond to initialize the group: {problem}"
            )),
            None if config.peers.first() != Some(&config.own) => Err(format!(
                "{} initializes the group, because it is first in the list",
                config.peers[0]
            )),
            None => Ok(()),
        }
    }

    /// Tells the others their ids and creates the group. Runs again after a crash.
    async fn finish_initialization(&self) -> Result<(), ConsensusError> {
        let Some(group) = self.group() else {
            return Ok(());
        };
        let config = &self.inner.config;
        let (key, members) = group.initial_members();
        for (node, address) in members.iter().filter(|(_, address)| *address != config.own) {
            let told = transport::send_request(
                config.transport.as_ref(),
                address,
                &Message::Join(key, *node),
                PEER_TIMEOUT,
            )
            .await;
            told.map_err(ConsensusError::raft("initializing the group"))?;
        }

        group.initialize(&members).await
    }

    /// Shuts the group down.
    pub fn shutdown(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move {
            if let Some(task) = self.inner.task.lock().take() {
                task.abort();
            }
            match self.group() {
                Some(group) => group.shutdown().await,
                None => Ok(()),
            }
        })
    }
}

impl std::fmt::Debug for Formation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Formation of {}: {:?}",
            self.inner.config.own,
            self.state()
        )
    }
}
