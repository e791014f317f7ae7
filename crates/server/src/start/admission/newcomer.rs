//! A server from the list on a MinIO command line waits until another server, its *sponsor*, sends
//! it the cluster secret. Meanwhile it reports why it is waiting.
//!
//! Kubernetes and Swarm may publish a server's DNS name only while its readiness check passes, and
//! the sponsor needs that name to reach the server. So `/minio/health/ready` passes during the
//! wait, and fails only once a running cluster does not admit the server.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bootstrap::Secret;
use bootstrap::server::ServerOptions;
use domain::ChunkId;
use membership::admission::rules::{self, NotAdmitted, Offer, Presence};
use membership::admission::{
    DEFAULT_PASSWORD, Description, MAX_MESSAGE_BYTES, PATH, Refusal, Request, RootKey, SessionKey,
};
use membership::secret::fingerprint;
use platform::Entropy;
use platform::sync::Mutex;
use platform::workers::blocking;
use tokio::time::Instant;

use crate::config::{ClusterConfig, Config, ServerList};
use crate::data_dir::DataDir;
use crate::disks::drives;
use crate::identity::keys::{self, MissingSecret};
use crate::process::environment::Platform;
use crate::process::ports::{IS_READY, UnreadyReason};
use crate::start::admission::MANUAL_STEPS;
use crate::start::admission::forming::{self, FirstServer};
use crate::start::admission::presence::{self, ADMITTED_WITHIN};

/// Pause between two probes of the other servers, and the minimum time between two key exchanges.
const PAUSE: Duration = Duration::from_secs(1);

/// Time in which DNS should publish the name of a server. Kubernetes caches a miss for 30 seconds.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(45);

/// The state of a starting server while it waits for the cluster secret.
pub struct Wait<'a> {
    pub machine: &'a Platform,
    pub config: &'a Config,
    pub settings: &'a ClusterConfig,
    pub data_dir: &'a DataDir,
    pub list: &'a ServerList,
    /// The position of this server in the list.
    pub own: usize,
    pub missing: &'a MissingSecret,
}

/// The state of the handlers on the cluster port during the wait.
struct Responder {
    address: String,
    root: RootKey,
    description: Description,
    entropy: Arc<dyn Entropy>,
    inbox: Mutex<Inbox>,
}

/// What the request handlers have received from other servers. The waiting loop reads it.
#[derive(Default)]
struct Inbox {
    exchanged_at: Option<Instant>,
    session: Option<SessionKey>,
    secret: Option<Secret>,
    refusal: Option<Refusal>,
}

impl Wait<'_> {
    /// Waits until the server should inspect its directories again: either the data directory has
    /// the secret now, or the drives were mounted meanwhile.
    pub async fn run(&self) -> Result<()> {
        let responder = Arc::new(self.responder().await?);
        let protocol: Router = Router::new()
            .route(PATH, post(respond))
            .layer(DefaultBodyLimit::max(MAX_MESSAGE_BYTES))
            .with_state(responder.clone());

        let reason = UnreadyReason::default();
        let checks: Router = Router::new()
            .route("/minio/health/live", get(|| async { StatusCode::OK }))
            .route(IS_READY, get(readiness))
            .fallback_service(reason.router().router())
            .with_state(reason.clone());

        let listeners = &self.machine.listeners;
        let public = listeners.bind(&self.config.addr).await?;
        let public = public.with_tls(self.machine.tls.clone());
        let cluster = listeners.bind(&self.settings.cluster_addr).await?;
        let serving = futures_util::future::select(
            public.run(checks, ServerOptions::default(), Default::default()),
            cluster.run(protocol, ServerOptions::default(), Default::default()),
        );
        tokio::select! {
            biased;
            done = self.until_admitted(&responder, &reason) => done,
            _ = serving => bail!("a listener has ended while the server was waiting to join"),
        }
    }

    async fn responder(&self) -> Result<Responder> {
        let root = self.settings.root.as_ref();
        let root = root.filter(|_| self.settings.has_cluster_tls).context(
            "set KVFS_CLUSTER_SECRET. Without it, a server can join only if it has a root key and \
             KVFS_CLUSTER_TLS is not false",
        )?;
        if root.secret == DEFAULT_PASSWORD {
            tracing::warn!(
                "everybody knows the password {DEFAULT_PASSWORD}, so it does not protect the \
                 servers while they form their cluster, and no server can join with it later; set \
                 MINIO_ROOT_PASSWORD"
            );
        }

        let mut addresses = String::new();
        for server in &self.list.servers {
            addresses.push_str(&server.address);
            addresses.push(',');
        }
        let has_dedicated_drives = drives::are_all_dedicated(self.machine, self.config).await;
        Ok(Responder {
            address: self.list.servers[self.own].address.clone(),
            root: RootKey::new(&root.id, root.secret.as_bytes()),
            description: Description {
                list_hash: ChunkId::of(addresses.as_bytes()).to_hex(),
                has_data: self.missing.has_data,
                has_dedicated_drives,
            },
            entropy: self.machine.entropy.clone(),
            inbox: Mutex::default(),
        })
    }

    async fn until_admitted(&self, responder: &Responder, reason: &UnreadyReason) -> Result<()> {
        // `offer` becomes the secret of a new cluster only on the first listed server. The other
        // servers use theirs only to probe their peers, for which any secret will do.
        let offer = keys::read(self.data_dir, forming::OFFER)?
            .unwrap_or_else(|| Secret::generate(&*self.machine.entropy));
        let begun = Instant::now();
        let mut deadline = begun + ADMITTED_WITHIN;
        loop {
            if !responder.description.has_dedicated_drives
                && drives::are_all_dedicated(self.machine, self.config).await
            {
                tracing::info!("the drives are mounted now, so the server reads them again");
                return Ok(());
            }
            let received = responder.inbox.lock().secret.take();
            if let Some(secret) = received
                && self.accept(&secret).await?
            {
                return Ok(());
            }

            let found = presence::survey(self.machine, self.settings, self.list, &offer).await?;
            let has_cluster = found.iter().any(Presence::has_other_secret);
            let awaits_dns =
                matches!(found[self.own], Presence::Absent) && begun.elapsed() < PUBLISHED_WITHIN;
            if !has_cluster || awaits_dns {
                deadline = Instant::now() + ADMITTED_WITHIN;
            }

            if has_cluster {
                let is_overdue = Instant::now() >= deadline;
                match why_refused(responder, &found[self.own], is_overdue) {
                    Some(why) => reason.refuse(why),
                    None => reason.set("waiting for the running cluster to admit this server"),
                }
            } else if let Some(why) = self.form(responder, &offer, &found).await? {
                reason.set(why);
            } else {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Stores a secret that a caller has sent, unless the cluster is known to have another one.
    async fn accept(&self, secret: &Secret) -> Result<bool> {
        let found = presence::survey(self.machine, self.settings, self.list, secret).await?;
        let offer = Offer {
            found: &found,
            matches_disks: self.missing.fingerprints.contains(&fingerprint(secret)),
            has_data: self.missing.has_data,
            is_first: self.own == 0,
        };
        if !rules::accepts(offer) {
            tracing::warn!("ignored a cluster secret that none of the listed servers has");
            return Ok(false);
        }

        blocking(|| self.data_dir.create())?;
        keys::write(self.data_dir, keys::GENERATED, secret)?;
        tracing::info!("this server has proved its root key, and has received the cluster secret");
        Ok(true)
    }

    /// Takes this server's next step in forming a new cluster. Returns what the server still waits
    /// for.
    async fn form(
        &self,
        responder: &Responder,
        offer: &Secret,
        found: &[Presence],
    ) -> Result<Option<String>> {
        let refusal = responder.inbox.lock().refusal;
        if let Some(blocker) = forming::blocker(self.list, &responder.description, found) {
            // Forget an earlier refusal, because the first server may be restarting with a
            // corrected root key.
            responder.inbox.lock().refusal = None;
            return Ok(Some(blocker));
        }
        if self.own == 0 {
            let first = FirstServer {
                machine: self.machine,
                data_dir: self.data_dir,
                list: self.list,
                root: &responder.root,
            };
            return first.advance(offer, found).await;
        }

        let first = &self.list.servers[0].address;
        Ok(Some(if refusal == Some(Refusal::WrongRootKey) {
            forming::other_root_key(first)
        } else {
            format!(
                "waiting for {first} to create the cluster. If this lasts, the log of that server \
                 gives the reason"
            )
        }))
    }
}

/// Returns why a running cluster does not admit this server, or `None` while admission is still
/// possible.
fn why_refused(
    responder: &Responder,
    at_own_address: &Presence,
    is_overdue: bool,
) -> Option<String> {
    let address = &responder.address;
    let refusal = responder.inbox.lock().refusal;
    let reason = rules::why_not_admitted(refusal, at_own_address, is_overdue)?;
    Some(match reason {
        NotAdmitted::Refused(refusal) => {
            let remedy = match refusal {
                Refusal::WrongRootKey => {
                    "Correct MINIO_ROOT_USER and MINIO_ROOT_PASSWORD, and restart the server".into()
                }
                Refusal::DrivesNotMounted => format!("Mount the drives. {MANUAL_STEPS}"),
                _ => MANUAL_STEPS.to_string(),
            };
            format!(
                "the cluster has refused this server, because {}. {remedy}",
                refusal.cause()
            )
        }
        NotAdmitted::AddressInUse => format!(
            "the cluster does not admit this server, because another server is already running at \
             {address}. Stop one of the two, or correct the host name of this server"
        ),
        NotAdmitted::Unreachable => format!(
            "the cluster cannot admit this server, because nothing responds at its listed address \
             {address}. Check DNS and the firewall, and restart the server"
        ),
        NotAdmitted::NotContacted => format!(
            "a cluster is running, but its leader has not contacted this server. Check that the \
             running servers were restarted with URLs that list {address}, and that \
             `kvfs status` finds a leader. {MANUAL_STEPS}"
        ),
    })
}

async fn readiness(State(reason): State<UnreadyReason>) -> (StatusCode, String) {
    let status = if reason.is_refused() {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        StatusCode::OK
    };
    (status, format!("{}\n", reason.get()))
}

async fn respond(
    State(responder): State<Arc<Responder>>,
    Json(request): Json<Request>,
) -> Response {
    let mut inbox = responder.inbox.lock();
    match request {
        Request::Describe => Json(responder.description.clone()).into_response(),
        Request::Exchange(message) => {
            // Limit the rate of key exchanges, because each exchange lets the caller test one
            // password.
            if inbox.exchanged_at.is_some_and(|at| at.elapsed() < PAUSE) {
                return StatusCode::TOO_MANY_REQUESTS.into_response();
            }
            inbox.exchanged_at = Some(Instant::now());
            let root = &responder.root;
            let exchanged = root.respond(&responder.address, &message, &*responder.entropy);
            let Some((session, response)) = exchanged else {
                return StatusCode::BAD_REQUEST.into_response();
            };
            inbox.session = Some(session);
            Json(response).into_response()
        }
        Request::Admit(sealed) => {
            let session = inbox.session.take();
            let Some(secret) = session.and_then(|session| session.open(&sealed)) else {
                return StatusCode::FORBIDDEN.into_response();
            };
            inbox.secret = Some(secret);
            inbox.refusal = None;
            Json(()).into_response()
        }
        Request::Refuse(refusal) => {
            inbox.refusal = Some(refusal);
            Json(()).into_response()
        }
    }
}
