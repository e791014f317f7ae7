//! The second half of a start, from the moment at which the server has found its cluster until it
//! serves objects.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::{LOCAL_STATUS, RECOVER, SERVER_SETTINGS};
use anyhow::{Context, Result};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bootstrap::admin_router::failure;
use bootstrap::respond::Respond;
use domain::member::DiskId;
use platform::retry::retry;

use domain::view::{Health, NodeView};
use futures_util::future::join_all;
use objects::Objects;

use membership::disks::Disk;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::admin;
use crate::admin::{detach, offsite, refill};
use crate::disks::watcher;
use crate::identity::keys::Origin;
use crate::process::gateway::{Administration, Gateway};
use crate::process::ports::{CAN_READ, Routers};
use crate::process::{Ready, STEP_TIMEOUT};
use crate::secrets::secret_copies::{SecretCopies, guard_first_key};
use crate::secrets::{credentials, master_keys, root_key, seed};
use crate::start::admission::sponsor;
use crate::start::buckets;
use crate::start::extension::InstalledExtension;
use crate::start::state::State;
use crate::start::store::Store;
use crate::status::readiness::Readiness;
use crate::status::{growth, next_start, report};

/// Pause before a step of the start is repeated.
const RETRY: Duration = Duration::from_millis(50);

/// The state and the routers that these steps work on.
pub struct Serving {
    pub state: Arc<State>,

    pub routers: Routers,
    /// The endpoints that need no metadata.
    pub early: Router,
    pub added: Option<Arc<InstalledExtension>>,
}

impl Serving {
    /// Opens the disks that `is_wanted` selects. Disks that take long continue to open in the
    /// background.
    pub async fn open_disks(&self, is_wanted: impl Fn(&Disk) -> bool) {
        let state = &self.state;
        let mut opening = Vec::new();
        for disk in state
            .identity
            .server_file
            .lock()
            .used()
            .filter(|disk| is_wanted(disk))
        {
            let (unfinished, finished) = oneshot::channel::<()>();
            let loops = &state.process.loops;
            if let Some(path) = disk.path.clone() {
                let watch = watcher::run(state.local_disks.clone(), disk.slot, path, unfinished);
                loops.spawn("watching a disk", watch);
            } else {
                let address = DiskId::new(&state.identity.name, disk.slot).address();
                let disks = state.local_disks.nodes.clone();
                loops.spawn("opening a disk", async move {
                    disks.open_with_retries(&address).await;
                    drop(unfinished);
                });
            }
            opening.push(finished);
        }
        tokio::time::timeout(STEP_TIMEOUT, join_all(opening))
            .await
            .ok();
    }

    /// Runs the remaining steps of the start, and returns when the server accepts writes. In a new
    /// cluster, it first waits for the servers in `initial_members`.
    pub async fn become_ready(&self, initial_members: BTreeSet<String>) -> Result<()> {
        let state = &self.state;
        let loops = &state.process.loops;
        credentials::report_setting(&state.secrets);
        let is_registered = |disk: &Disk| disk.is_registered;
        let is_new = !state
            .identity
            .server_file
            .lock()
            .disks
            .iter()
            .any(is_registered);
        let registration = state.registration();
        let joining = "waiting for a leader (if most servers have lost their data directories, run \
            `kvfs cluster recover`)";
        self.retry_step(joining, || registration.register()).await;
        // Open the disks only after they are registered with their failure domains, because an open
        // disk receives chunks.
        self.open_disks(|_| true).await;

        let objects = state.process.start_objects(
            state.leader.meta(),
            state.local_disks.nodes.clone(),
            self.unwrapped_keys().await,
        )?;
        master_keys::compare(&state.known_keys);
        loops.spawn(
            "next start",
            next_start::watch(
                state.process.clone(),
                state.network.clone(),
                state.warnings.clone(),
            ),
        );
        loops.spawn(
            "failure domains",
            registration.clone().label_disks(objects.views()),
        );
        // All further steps rely on the minimum level. A restore of an old backup lowers the level
        // again, but it also restarts this server.
        let has_level = || async { Ok(objects.check_minimum_level().await?) };
        self.retry_step("waiting for the leader", has_level).await;
        // The gateway must not accept rotated credentials even for a moment, neither after this
        // server was off, nor after a rollback.
        self.retry_step("checking the credentials", || {
            credentials::enforce(&state.secrets)
        })
        .await;
        // Open the admin API before registering the keys, so that `kvfs status` can explain a wait
        // in that step.
        let (gateway, store) = self.open_gateway(objects);
        self.register_keys(&gateway, objects).await;
        // This loop writes the secret's fingerprint to the disks. Start it only now that the secret
        // has decrypted the stored keys.
        loops.spawn(
            "registry",
            registration.clone().follow_registry(objects.views()),
        );
        self.spawn_healing_loops(objects);
        // Wait for the other initial servers. Otherwise a write could be acknowledged with all its
        // copies on a single server.
        self.retry_step("waiting for the other servers of --join", || {
            self.has_formed(objects, &initial_members)
        })
        .await;
        if !initial_members.is_empty() || is_new {
            let formatted = objects.until_ready(true);
            tokio::time::timeout(2 * STEP_TIMEOUT, formatted).await.ok();
        }

        self.until_disks_are_probed(objects, false).await;
        let mut copies = state.secret_copies();
        copies.update(&objects.view()).await;

        self.retry_step("waiting to serve", || {
            offsite::ensure_may_serve(&state.process, &state.leader)
        })
        .await;
        if let Some(added) = &self.added {
            added.extension.fill(&store).await?;
            added.store.get_or_init(|| store.clone());
        }

        // A start must never be refused a key. If new buckets are encrypted, those of the settings
        // still need one, so the guard then begins only after they exist.
        let keys = objects.settings().keys.as_ref();
        if !keys.is_some_and(|keys| keys.encrypts_new_buckets) {
            guard_first_key(&state.secrets, objects);
        }

        // Serve clients before waiting for writes to work, because reads work even with too few
        // disks for writes.
        gateway.serve();
        self.routers.websites.set(gateway.websites());
        self.until_disks_are_probed(objects, true).await;
        self.protect_metadata(objects, copies).await;
        self.retry_step("waiting to serve", || {
            offsite::ensure_data_restored(&state.process, &state.leader)
        })
        .await;
        let readiness = Arc::new(state.readiness());
        loops.spawn("readiness", readiness.clone().follow());
        loops.spawn("growth", growth::follow(state.growth()));
        let readable = read_checks(objects, readiness);
        self.until_writable(objects, &readable).await;
        self.create_buckets(&store).await?;
        if let Some(InstalledExtension { extension, .. }) = self.added.as_deref() {
            self.retry_step("applying the settings", || extension.configure(&store))
                .await;
            super::shared_settings::start(&store, extension).await;
        }
        guard_first_key(&state.secrets, objects);

        let is_unconfirmed = self
            .retry_step("reading the keys", || {
                seed::is_secret_unconfirmed(&state.identity, &state.leader)
            })
            .await;
        self.routers.readable.set(readable);
        self.routers.writable.set(gateway.native.clone());
        self.announce_readiness(is_unconfirmed)
    }

    /// Registers the keys of this server, and starts the loops that follow their changes.
    async fn register_keys(&self, gateway: &Gateway<'_>, objects: &Objects) {
        let secrets = &self.state.secrets;
        let loops = &self.state.process.loops;
        self.retry_step("registering the keys", || seed::register(secrets))
            .await;
        self.retry_step("registering the root key", || root_key::register(secrets))
            .await;
        loops.spawn("root key", gateway.buckets.clone().follow_root());
        loops.spawn(
            "client file",
            seed::follow_keys(secrets.clone(), objects.views()),
        );
    }

    /// Tells the caller of the start and the other servers that this server is ready.
    /// `is_unconfirmed` says that the operator has yet to confirm a copy of the cluster secret.
    fn announce_readiness(&self, is_unconfirmed: bool) -> Result<()> {
        let state = &self.state;
        let unconfirmed = is_unconfirmed.then_some(admin_api::status::warning::KEEP_THE_SECRET);
        state.process.admin.get_or_init(|| state.leader.admin());
        state.process.ready.set(Ready {
            name: state.identity.name.clone(),
            secret_advice: unconfirmed.or(report::weak_secret(&state.identity)),
        })?;
        // Update this server's gossip report at once, so that a `kvfs cluster check` right after
        // the first "ready" counts this server.
        report::refresh(&state.reporter);
        Ok(())
    }

    /// Waits until the store accepts writes. `readable` has the health checks for reads.
    async fn until_writable(&self, objects: &Objects, readable: &Router) {
        let since = Instant::now();
        let is_writable = || async {
            let Some(reason) = objects.not_ready() else {
                return Ok(());
            };
            // Normally no health check passes before the configured buckets exist. Creating them
            // needs writes, so if writes stay impossible, let the checks for reads pass.
            if since.elapsed() > STEP_TIMEOUT {
                self.routers.readable.set(readable.clone());
            }
            if objects.view().outdated.is_some() {
                anyhow::bail!(
                    "the disks have seen newer metadata: mount the newest data directory, or run \
                    `kvfs cluster recover`"
                );
            }
            Err(anyhow::anyhow!(reason))
        };
        self.retry_step("waiting to serve", is_writable).await;
    }

    /// Starts the loops that exchange disks, and those for the servers of a MinIO command line.
    /// They must not wait for writes to work, because writes may need what they bring back.
    fn spawn_healing_loops(&self, objects: &Objects) {
        let state = &self.state;
        let loops = &state.process.loops;
        loops.spawn("refill", refill::follow(state.refiller(), objects.clone()));
        let release = detach::release_failed(state.disk_commands(), objects.clone());
        loops.spawn("failed disks", release);
        if let Some(list) = &state.settings.list {
            let majority = root_key::follow(state.secrets.clone(), objects.clone());
            loops.spawn("root key majority", majority);
            for server in &list.servers {
                loops.spawn("admission", sponsor::watch(state.sponsor(), server.clone()));
            }
        }
    }

    /// Creates the buckets of `KVFS_BUCKETS`.
    async fn create_buckets(&self, store: &Store) -> Result<()> {
        let state = &self.state;
        let settings = &state.settings;
        if !settings.buckets.is_empty() {
            let key = self
                .retry_step("KVFS_BUCKETS", || {
                    seed::admin_key(&state.gateway, &state.leader)
                })
                .await;
            let key = key.context(
                "KVFS_BUCKETS needs an access key: set KVFS_ROOT_USER and a new KVFS_ROOT_PASSWORD",
            )?;
            let s3 = store.s3(key, None);
            self.retry_step("KVFS_BUCKETS", || {
                buckets::create(&state.leader, &s3, &settings.buckets)
            })
            .await;
        }
        Ok(())
    }

    /// Waits briefly until the Raft log is also copied to a data disk, and copies the cluster
    /// secret to the disks, so that a client's first change survives the loss of the data
    /// directory.
    async fn protect_metadata(&self, objects: &Objects, mut copies: SecretCopies) {
        let state = &self.state;
        if let Some(own) = state.leader.local_coordinator() {
            tokio::time::timeout(2 * STEP_TIMEOUT, own.until_log_replica_exists())
                .await
                .ok();
        }
        copies.update(&objects.view()).await;
        let follow = copies.follow(objects.clone());
        state.process.loops.spawn("copies of the secret", follow);
    }

    /// Waits briefly until the leader's probes have found one of this server's disks up, or `all`
    /// of them. Otherwise a ready server would fail gets, or `kvfs status` would report objects as
    /// unreadable although the server serves them.
    async fn until_disks_are_probed(&self, objects: &Objects, all: bool) {
        let disks = &self.state.local_disks.nodes;
        let is_awaited = |node: &NodeView| {
            let is_coming = match disks.disk_header(&node.addr) {
                Some(own) => node.health != Health::Up && node.incarnation == Some(own.incarnation),
                None => node.health == Health::Suspect && disks.router(&node.addr).is_some(),
            };
            is_coming && disks.fault(&node.addr).is_none()
        };
        let mut views = objects.views();
        let works =
            |node: &NodeView| node.health == Health::Up && disks.disk_header(&node.addr).is_some();
        let probed = views.wait_for(|view| {
            let is_complete = !view.nodes.is_empty() && !view.nodes.iter().any(is_awaited);
            is_complete || (!all && view.nodes.iter().any(works))
        });
        tokio::time::timeout(3 * STEP_TIMEOUT, probed).await.ok();
    }

    /// Waits until the key service (such as Vault) has decrypted the master keys, if there is such
    /// a service. The disks and the Raft vote of this server already work meanwhile, so the wait
    /// does not affect the other servers.
    async fn unwrapped_keys(&self) -> Option<objects::encryption::MasterKeys> {
        let service = self.state.process.config.secrets.key_service.as_ref()?;
        // Set a reason before the first attempt, because that attempt may only fail after a long
        // timeout.
        self.state
            .process
            .waiting
            .set_quietly("opening the master key: waiting for Vault");
        let keys = self
            .retry_step("opening the master key", || service.master_keys())
            .await;
        self.state.process.waiting.clear();
        let warning = keys.flaw().map(admin_api::advice::weak_master_key);
        self.state.warnings.settings.lock().extend(warning);
        Some(keys)
    }

    /// Opens the administration and the console. Objects are not served yet.
    fn open_gateway<'a>(&'a self, objects: &'a Objects) -> (Gateway<'a>, Store) {
        let state = &self.state;
        let gateway = Gateway::new(
            &state.process,
            &state.platform,
            &state.gateway,
            objects,
            state.leader.meta(),
        );

        let given = &state.identity.keys.given;
        let is_secret_with_data =
            given.origin == Origin::New || given.stored.as_ref() == Some(&given.text);
        let administration = Administration {
            token: state.identity.keys.admin.clone(),
            is_secret_with_data,
            metrics: state.metrics_access(),
            others: Some(state.network.clone()),
        };
        state
            .reporter
            .diagnostics
            .get_or_init(|| gateway.local.clone());
        // The gateway also needs the endpoints that work without metadata, because requests that
        // carry a signature instead of the admin token are routed to it.
        let router = gateway.router(Some(administration), |client_router| {
            client_router
                .with(RECOVER.route.path, self.early.clone())
                .with(LOCAL_STATUS.route.path, self.early.clone())
                .with(SERVER_SETTINGS.route.path, self.early.clone())
                .with(
                    admin_api::recovery::offsite::PULL_ROUTE.path,
                    offsite::router(&state.forwarder()),
                )
                .with(
                    admin_api::recovery::offsite::ORDER_ROUTE.path,
                    offsite::router(&state.forwarder()),
                )
                .with_admin(admin::router(&state.admin_api()))
        });
        self.routers.gateway.set(router.clone());
        let store = Store {
            state: state.clone(),
            objects: objects.clone(),
            buckets: gateway.buckets.clone(),
            s3: gateway.s3.clone().into_router(),
            client_router: router.into_router(),
        };
        (gateway, store)
    }

    /// Repeats a step of the start until it succeeds.
    async fn retry_step<T, F: Future<Output = Result<T>>>(
        &self,
        name: &str,
        step: impl Fn() -> F,
    ) -> T {
        let Ok(done) = retry(step, |error, failures| {
            if failures.elapsed < STEP_TIMEOUT {
                return Ok::<_, Infallible>(RETRY);
            }
            self.state.process.waiting.set(format!("{name}: {error:#}"));
            Ok(10 * RETRY)
        })
        .await;
        done
    }

    /// Fails until all `initial_members` have a disk in the cluster. If there should be three or
    /// more Raft voters, it also fails until there are three.
    async fn has_formed(
        &self,
        objects: &Objects,
        initial_members: &BTreeSet<String>,
    ) -> Result<()> {
        let view = objects.view();
        let is_there = |name: &&String| {
            view.nodes
                .iter()
                .any(|node| node.server() == Some(name) && node.incarnation.is_some())
        };
        if let Some(name) = initial_members.iter().find(|name| !is_there(name)) {
            anyhow::bail!("{name} has no disk yet");
        }
        if initial_members.len().min(self.state.settings.voters) >= 3 {
            let members = self.state.leader.admin().coordinators().await?;
            anyhow::ensure!(
                members.iter().filter(|member| member.voter).count() >= 3,
                "they are not voters yet"
            );
        }
        Ok(())
    }
}

/// Returns the health checks that pass even while the store cannot accept writes.
fn read_checks(objects: &Objects, readiness: Arc<Readiness>) -> Router {
    let objects = objects.clone();
    let check = get(async move |uri: Uri| -> Response {
        let of_readiness = || readiness.problem().filter(|_| uri.path() != CAN_READ);
        match objects.not_readable().or_else(of_readiness) {
            None => Json(serde_json::json!({ "status": "ready" })).into_response(),
            Some(reason) => failure(api::ErrorCode::Unavailable, &format!("not ready: {reason}")),
        }
    });
    Router::new()
        .route(api::routes::SERVING, check.clone())
        .route(CAN_READ, check)
}
