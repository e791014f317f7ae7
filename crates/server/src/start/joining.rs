//! The start of a server: it listens, finds its cluster, and opens its metadata.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use bootstrap::admin_router::AdminAuth;
use consensus::{ClusterKey, Identity};
use domain::member::server_address;
use domain::secret::refuse_placeholder;
use membership::start::{self, Start};
use membership::{gossip, root_key};
use tokio::time::Instant;

use crate::admin::refill;
use crate::config::{ClusterConfig, Config, Member};
use crate::data_dir::DataDir;
use crate::identity::keys::{self, MissingSecret, Origin};
use crate::peers::links::Links;
use crate::process::coordinator_mode::{self, CoordinatorMode};
use crate::process::environment::Platform;
use crate::process::ports::{self, Routers};
use crate::process::routing::deferred::DeferredRouter;
use crate::process::routing::paths::PathRouter;
use crate::process::{CoordinatorKeys, Exit, Process, coordinator_routes, with_group_routes};
use crate::recovery::{next_metadata, promise, proof, regression, unsaved};
use crate::start::admission::{newcomer, presence};
use crate::start::extension::{Extension, InstalledExtension};
use crate::start::preflight;
use crate::start::serving::Serving;
use crate::start::sockets::Sockets;
use crate::start::state::{Connections, State};
use crate::status::report;
use crate::{admin, status};

/// Starts all parts, and runs until the server must end. Sets `state`, which the caller needs for
/// the shutdown.
pub async fn run(
    process: &Arc<Process>,
    machine: &Platform,
    settings: &ClusterConfig,
    extension: Option<Arc<dyn Extension>>,
    state: &OnceLock<Arc<State>>,
) -> Result<Exit> {
    let store = OnceLock::new();
    let added = extension.map(|extension| Arc::new(InstalledExtension { extension, store }));
    let server = Listening::open(process, machine, settings, added).await?;
    let state = state.get_or_init(|| server.state.clone());
    if settings.refills_drives {
        process
            .loops
            .spawn("mounts", refill::await_mounts(state.refiller()));
    }
    if settings.list.is_some() {
        let newcomers = presence::watch_newcomers(
            state.settings.clone(),
            state.machine.clone(),
            state.network.clone(),
        );
        process.loops.spawn("newcomers", newcomers);
    }

    let gossip = platform::workers::watched("gossip", report::run_gossip(state.reporter.clone()));
    tokio::select! {
        // Poll the start first, so that it subscribes to the gossip before the first round ends.
        biased;
        failed = server.start() => failed,
        ended = gossip => ended.map(|()| Exit::Restart),
        () = state.process.restart.cancelled() => Ok(Exit::Restart),
    }
}

/// A starting server whose ports are open.
struct Listening {
    state: Arc<State>,
    serving: Serving,
    creates_from: Instant,
}

impl Listening {
    /// Runs the preflight checks, and begins to listen.
    async fn open(
        process: &Arc<Process>,
        machine: &Platform,
        settings: &ClusterConfig,
        added: Option<Arc<InstalledExtension>>,
    ) -> Result<Self> {
        let config = &process.config;
        let data_dir = DataDir {
            disk: machine.disk.clone(),
            path: config.data_dir.clone(),
        };
        // The checks must see the metadata that a recovery has prepared.
        next_metadata::install(&data_dir, &*machine.clock)?;

        // Run the checks before binding the ports. They call the addresses of --join, which may
        // include this server, and would wait for a port that is bound but not yet served.
        let mut checked = check_and_get_secret(machine, config, &data_dir, settings).await?;
        let server_file = &checked.server_file;
        let is_alone = server_file.servers.is_empty();
        let mut sockets = Sockets::bind(machine, config, settings, is_alone).await?;

        // Metadata that `kvfs up` or `kvfs meta restore` has written belongs to no Raft group yet,
        // so convert it into a group that other servers can join.
        let name = server_file.name.clone();
        let group = &process.coordinator_config()?.group;
        coordinator_mode::grow(machine, group, &server_address(&name)).await?;
        let identity = Identity::read(&*data_dir.disk, &data_dir.meta())?;
        if let Some(identity) = &identity {
            checked.profile.member = Some(identity.node);
            checked.profile.cluster = Some(id_of(identity.key));
        }

        let secret = &checked.keys.cluster;
        let cluster_address = sockets.cluster.address();
        let links = Links::new(
            machine,
            settings,
            server_file,
            &checked.profile,
            secret,
            &ports::local(cluster_address),
        )?;
        links.gossiper.report.lock().has_proven_secret = checked.is_proven;
        links.gossiper.report.lock().generation = identity.map(|identity| identity.key.generation);
        links.gossiper.report.lock().is_secret_set = checked.keys.given.origin == Origin::Settings;
        links.gossiper.report.lock().can_restore = true;
        links.gossiper.report.lock().proven_replica_set = proof::read(&data_dir);
        let root = settings.root.as_ref().filter(|_| settings.list.is_some());
        links.gossiper.report.lock().root_key = root.map(|key| root_key::keyed_hash(secret, key));
        sockets.cluster = sockets.cluster.with_tls(links.listener_tls);

        let plain = sockets.plain.as_ref().unwrap_or(&sockets.public);
        let connections = Connections {
            platform: links.platform,
            gossiper: links.gossiper,
            join_address: join_address(settings, &machine.host_name, cluster_address),
            command_address: ports::local(plain.address()),
        };
        let creates_from = checked.creates_from;
        let takes_over_store = added
            .as_deref()
            .is_some_and(InstalledExtension::takes_over_store);
        let state = Arc::new(State::new(
            process,
            machine,
            settings,
            data_dir,
            checked,
            connections,
            takes_over_store,
        )?);
        // Fill in this server's gossip report now, so that even the first response to another
        // server contains it.
        report::refresh(&state.reporter);
        let stopped_for = promise::binding_promise(&state.identity, &state.network);
        state.network.gossiper.report.lock().stopped_for = stopped_for;

        let routers = Routers::new(&state.process.waiting);
        sockets.listen(&state, &routers, added.clone())?;
        let early = admin::early_router(&state.admin_api());
        Ok(Self {
            state: state.clone(),
            serving: Serving {
                state,
                routers,
                early,
                added,
            },
            creates_from,
        })
    }

    /// Starts all other parts, and runs until the metadata storage fails.
    async fn start(&self) -> Result<Exit> {
        let state = &self.state;
        if let Some(promise) = promise::promise_at_start(&state.network) {
            let reason = format!(
                "it has stopped, because {} restores a backup",
                promise.server
            );
            return stay_stopped(state, &reason).await;
        }
        if state.network.gossiper.lineage().awaits_restore {
            // The command that restores the backup reads the address and the token from this file.
            state.identity.data_dir.create()?;
            state.identity.write_client_file(|_| {})?;
            state.process.waiting.note_restore();
        }
        let (start, initial_members) = self.find_cluster().await?;
        if state.network.gossiper.lineage().rival_generation.is_some() {
            let reason =
                "the store was recovered on another server, and may lack changes of this one";
            return stay_stopped(state, reason).await;
        }
        if start == Start::Create {
            refuse_placeholders(state)?;
            if let Some(keep) = &state.gateway.default_history {
                keep.check(None)
                    .map_err(anyhow::Error::msg)
                    .context("KVFS_DEFAULT_HISTORY")?;
            }
        }
        state.process.waiting.clear();
        // The cluster secret must be durable before any key in the metadata is encrypted with it.
        state.identity.persist(&state.network.address_book)?;
        state.network.gossiper.report.lock().has_started = true;

        // In a cluster, a new disk stays closed for now, so that it receives no chunk before it has
        // its failure domain.
        self.serving
            .open_disks(|disk| disk.is_registered || start == Start::Create)
            .await;

        let own = server_address(&state.identity.name);
        let peers = Vec::from_iter((start == Start::Create).then(|| own.clone()));
        let member = Member { own, peers };
        let mode = state
            .process
            .open_metadata(
                &state.platform,
                Some(&member),
                Some(&state.identity.keys.cluster),
            )
            .await?;
        // Write the file from which local `kvfs` commands get the address and credentials. Do this
        // only now that this process holds the lock on the metadata, so that a second process on
        // the same directory cannot overwrite the file.
        state.identity.write_client_file(|_| {})?;

        let cluster = match start {
            Start::Join(cluster) => cluster,
            _ => id_of(mode.group().await?.key()),
        };
        state
            .network
            .address_book
            .change_own(|profile| profile.cluster = Some(cluster.clone()));
        state
            .identity
            .change_server_file(|server_file| server_file.cluster = Some(cluster))?;

        // Run both at once. `become_ready` registers the server, which the leader requires before
        // it adds the coordinator.
        tokio::select! {
            failed = self.coordinate(mode) => failed,
            Err(error) = self.serving.become_ready(initial_members) => Err(error),
        }
    }

    /// Gossips until it is clear whether this server creates a cluster or joins one. Also returns
    /// the initial servers of a new cluster.
    async fn find_cluster(&self) -> Result<(Start, BTreeSet<String>)> {
        let state = &self.state;
        let join = &state.settings.join;
        let mut rounds = state.network.responses.subscribe();
        let mut offers_disks = false;
        loop {
            rounds.changed().await?;
            let responses = rounds.get_and_update();
            let own = state.network.address_book.own();
            // The servers of a new cluster usually start together, so they all reach `creates_from`
            // at about the same time. Gossip faster around that moment, so that the cluster forms
            // quickly.
            let now = Instant::now();
            if !own.has_cluster
                && now + gossip::EVERY > self.creates_from
                && now < self.creates_from + gossip::EVERY
            {
                state.network.membership_changed.notify_one();
            }
            let is_clone = state.network.gossiper.report.lock().is_clone;
            let has_wrong_secret = presence::has_wrong_secret(
                &state.settings,
                &state.machine,
                &state.identity,
                &state.network,
            )
            .await?;
            let lineage = state.network.gossiper.lineage();
            match start::decide(&own, join, &responses) {
                // Keep refusing until an operator acts, even if the other server with this name
                // disappears. It may only be restarting.
                _ if is_clone => state.process.waiting.refuse(format!(
                    "another server has the name {}, and had it first. Set KVFS_NAME on an \
                    empty machine, or start this one again when the other is gone for good",
                    own.name
                )),
                _ if lineage.is_waiting() => state
                    .process
                    .waiting
                    .set("it waits for a restore, because KVFS_AWAIT_RESTORE is set"),
                Start::Create if lineage.awaits_restore => state
                    .process
                    .waiting
                    .set("waiting for a server that has the restored metadata"),
                Start::Wait(reason) if has_wrong_secret => state.process.waiting.refuse(reason),
                Start::Wait(reason) => state.process.waiting.set(reason),
                Start::Recover(reason) => {
                    if !std::mem::replace(&mut offers_disks, true) {
                        state.identity.data_dir.create()?;
                        state.identity.write_client_file(|_| {})?;
                        self.serving
                            .open_disks(|disk| {
                                state
                                    .local_disks
                                    .at_start
                                    .disk_labels
                                    .contains_key(&disk.slot)
                            })
                            .await;
                    }
                    if has_wrong_secret {
                        state.process.waiting.refuse(reason);
                    } else {
                        state.process.waiting.set(reason);
                    }
                }
                Start::Create if Instant::now() < self.creates_from => {}
                start if own.has_cluster => return Ok((start, BTreeSet::new())),
                start => return Ok((start, start::initial_members(&own, join, &responses))),
            }
        }
    }

    /// Runs the coordinator, once it is a member of the Raft group.
    async fn coordinate(&self, mode: &CoordinatorMode) -> Result<Exit> {
        let state = &self.state;
        let process = &state.process;
        let platform = &state.platform;
        let keys = &state.identity.keys;

        // The leader adds this coordinator through these routes.
        let name = state.identity.name.clone();
        let of_member =
            DeferredRouter::new(move || format!("{name} is new, or has lost its metadata"));
        let client_router = with_group_routes(
            PathRouter::new(of_member.clone()),
            platform,
            mode,
            Some(&keys.cluster),
        );
        self.serving.routers.coordinator.set(client_router.router());
        let group = mode.group().await?;
        state
            .network
            .address_book
            .change_own(|profile| profile.member = Some(group.node()));

        let token = keys::for_coordinators(&keys.cluster, &id_of(group.key()));
        let keys = CoordinatorKeys {
            sealer: keys.sealer(),
            cluster: Some(&keys.cluster),
            first_url_key: Some(&keys.url),
        };
        let coordinator = process
            .start_coordinator(platform, group, state.local_disks.nodes.clone(), keys)
            .await?;
        let auth = AdminAuth::Token(token.expose_text().into());
        of_member.set(coordinator_routes(
            platform,
            coordinator,
            auth,
            Some(&token),
        ));
        status::attach(&state.collector, coordinator);
        state.leader.set_own(coordinator.clone());
        report::refresh(&state.reporter);

        process.loops.spawn(
            "votes",
            state
                .voting()
                .move_votes(state.network.responses.subscribe()),
        );
        process.loops.spawn(
            "leadership",
            state
                .voting()
                .move_leadership(state.network.responses.subscribe()),
        );
        let copy = proof::copy_from_leader(
            state.identity.clone(),
            state.network.clone(),
            coordinator.group().key().generation,
        );
        process.loops.spawn("proof of the recovery", copy);
        let rejoin = regression::rejoin(
            state.process.clone(),
            state.identity.clone(),
            state.network.clone(),
            state.leader.clone(),
            coordinator.group().clone(),
        );
        process.loops.spawn("rollback", rejoin);
        process
            .loops
            .spawn("unsaved changes", unsaved::watch(state.unsaved()));
        Ok(process.until_failed().await)
    }
}

/// Keeps a server stopped because of a later generation. Opens only the metadata, so that the
/// gossip loop can search the log for later changes. Returns only if the metadata fails.
async fn stay_stopped(state: &State, reason: &str) -> Result<Exit> {
    state.process.waiting.set(reason);
    let member = Member {
        own: server_address(&state.identity.name),
        peers: Vec::new(),
    };
    let secret = Some(&state.identity.keys.cluster);
    state
        .process
        .open_metadata(&state.platform, Some(&member), secret)
        .await?;
    state.identity.write_client_file(|_| {})?;
    Ok(state.process.until_failed().await)
}

/// Fails if the settings would give a new store a placeholder as a secret, a password or a token.
fn refuse_placeholders(state: &State) -> Result<()> {
    let config = &state.process.config;
    let root = state.settings.root.as_ref();
    if let Some(key) = root.filter(|_| !state.secrets.takes_over_store) {
        refuse_placeholder(&key.secret).context("KVFS_ROOT_PASSWORD or MINIO_ROOT_PASSWORD")?;
    }
    for (name, token) in [
        ("KVFS_CLUSTER_SECRET", &config.secrets.cluster),
        ("KVFS_ADMIN_TOKEN", &config.secrets.admin_token),
        ("KVFS_METRICS_TOKEN", &config.metrics.token),
    ] {
        if let Some(token) = token {
            refuse_placeholder(&token.expose_text()).context(name)?;
        }
    }
    Ok(())
}

/// Runs the preflight checks. A server from the list on a MinIO command line that lacks the cluster
/// secret waits until another server sends it.
async fn check_and_get_secret(
    machine: &Platform,
    config: &Config,
    data_dir: &DataDir,
    settings: &ClusterConfig,
) -> Result<preflight::Checked> {
    loop {
        let missing = match preflight::check(machine, config, data_dir, settings).await {
            Ok(checked) => return Ok(checked),
            Err(error) => error.downcast::<MissingSecret>()?,
        };
        let list = settings.list.as_ref();
        let Some((list, own)) = list.zip(list.and_then(|list| list.own)) else {
            return Err(missing.into());
        };
        let wait = newcomer::Wait {
            machine,
            config,
            settings,
            data_dir,
            list,
            own,
            missing: &missing,
        };
        wait.run().await?;
    }
}

/// Returns the address for the `--join` of other servers.
fn join_address(settings: &ClusterConfig, host_name: &str, bound: SocketAddr) -> String {
    match &settings.advertise {
        Some(address) => address.clone(),
        None if bound.ip().to_canonical().is_unspecified() => {
            format!("{}:{}", host_name, bound.port())
        }
        None => bound.to_string(),
    }
}

fn id_of(key: ClusterKey) -> String {
    format!("{:032x}", key.cluster)
}
