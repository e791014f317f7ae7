//! Lets the empty servers of a distributed command line agree on a random cluster secret.
//!
//! They share only the root key. So that secures one exchange, with mutual TLS on the cluster port:
//!
//! 1. All other servers ask the first one in the list.
//! 2. When each has asked, all are empty. The first one stores a random secret, and hands it out.
//! 3. The others store it, and start. When each shows a certificate from it, the first one starts.
//!
//! **Guarantee:** nothing stored derives from the root key, and from then on no server accepts that
//! in place of the secret. A restart in any step continues with the same secret.
//! **Limit:** until then, anybody who has the root key and reaches that port can get the secret.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use api::disk;
use api::retry::retry;
use api::sync::Mutex;
use axum::Router;
use axum::extract::Path;
use axum::routing::post;
use bootstrap::Secret;
use bootstrap::server::ServerOptions;
use bootstrap::tls::{self, ServerTls};
use client::{Connector, Http, HttpRequest, TlsConnector};
use http::{Method, StatusCode, Uri};
use membership::trust::certificates;
use membership::{AddressBook, ByName, Profile};
use server::config::ClusterConfig;
use server::data_dir::DataDir;
use server::{Config, Peers, Platform};

use crate::compatibility::{DEFAULT_KEY, is_early_check};
use crate::folders::has_plain_store;
use crate::launch::Cluster;

/// The files in `secrets`. The first server has the latter until all others have the secret.
const SECRET: &str = "cluster";
const OFFERED: &str = "cluster.offered";

/// Pause between two attempts.
const RETRY: Duration = Duration::from_millis(500);

const LATER_JOIN: &str = "All listed servers must be empty, with the same root key and URLs. To \
    join a cluster that exists, set KVFS_CLUSTER_SECRET to the output of `kvfs cluster secret` on \
    one of its servers";

/// Gives a new server its name and its secret. Responds to health checks meanwhile.
///
/// It accesses files directly, so call it before the server starts.
pub async fn run(cluster: &Cluster, config: &mut Config, platform: &Platform) -> Result<()> {
    let data_dir = DataDir::real(&config.data_dir);
    let Peers::Gossip(settings) = &mut config.peers else {
        return Ok(());
    };
    if data_dir.server_file().exists() || config.disks.iter().any(|disk| has_plain_store(disk)) {
        return Ok(());
    }
    let has_secret = config.secrets.cluster.is_some() || data_dir.secrets().join(SECRET).exists();
    let forming = Forming {
        addresses: cluster.addresses(),
        platform,
        data_dir,
        reason: Arc::default(),
    };

    let reason = forming.reason.clone();
    let checks = Router::new().fallback(async move |uri: Uri| {
        let status = if is_early_check(uri.path()) {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        (status, format!("{}\n", *reason.lock()))
    });
    let work = async {
        let find = async || {
            let cluster = cluster.clone();
            tokio::task::spawn_blocking(move || cluster.find_self()).await?
        };
        let position = forming.repeat(find).await;
        settings.name.get_or_insert(cluster.name_of(position));
        match position {
            _ if has_secret => Ok(()),
            0 => forming.hand_out(settings).await,
            _ => forming.fetch(settings, position).await,
        }
    };
    forming
        .serving(&config.addr, platform.tls.clone(), checks, work)
        .await
}

struct Forming<'a> {
    addresses: Vec<String>,
    platform: &'a Platform,
    data_dir: DataDir,
    /// Why the server waits.
    reason: Arc<Mutex<String>>,
}

/// The state of the first server.
#[derive(Default)]
struct Offer {
    /// The positions of the servers that have asked.
    asked: BTreeSet<usize>,
    secret: Option<Secret>,
}

impl Forming<'_> {
    async fn fetch(&self, settings: &ClusterConfig, position: usize) -> Result<()> {
        let (_, connector) = self.tls_from(&self.first_key(settings)?)?;
        let http = Http::new(connector, self.platform.clock.clone(), None);
        let first = &self.addresses[0];
        let request = HttpRequest::new(Method::POST, format!("/v1/servers/form/{position}"));
        let ask = async || {
            let reply = http.send(first, &request).await;
            let reply = reply.map_err(|_| anyhow!("waiting for {first}. {LATER_JOIN}"))?;
            ensure!(reply.status.is_success(), "{}", reply.text());
            Ok(Secret::new(&reply.text())?)
        };
        self.store(SECRET, &self.repeat(ask).await)
    }

    async fn hand_out(&self, settings: &ClusterConfig) -> Result<()> {
        let (listener, _) = self.tls_from(&self.first_key(settings)?)?;
        let offer = Arc::new(Mutex::new(Offer::default()));
        let shared = offer.clone();
        let reason = self.reason.clone();
        let count = self.addresses.len();
        let respond = async move |Path(position): Path<usize>| {
            let reason = reason.lock().clone();
            let mut offer = shared.lock();
            offer.asked.extend((position < count).then_some(position));
            let secret = offer.secret.as_ref().map(Secret::expose_text);
            secret.ok_or((StatusCode::SERVICE_UNAVAILABLE, reason))
        };
        let router = Router::new().route("/v1/servers/form/{position}", post(respond));

        let work = async {
            let offered = self.data_dir.secrets().join(OFFERED);
            if !offered.exists() {
                self.repeat(async || self.check_all_have_asked(&offer))
                    .await;
                self.store(OFFERED, &Secret::generate(&*self.platform.entropy))?;
            }
            let secret = Secret::new(&std::fs::read_to_string(&offered)?)?;
            offer.lock().secret = Some(secret.clone());

            let (_, connector) = self.tls_from(&secret)?;
            for address in &self.addresses[1..] {
                let problem = |_| anyhow!("waiting for {address} to start with the new secret");
                self.repeat(async || connector.connect(address).await.map_err(problem))
                    .await;
            }
            let files = &self.data_dir.disk;
            files.rename(&offered, &offered.with_file_name(SECRET))?;
            Ok(files.sync_dir(&self.data_dir.secrets())?)
        };
        self.serving(&settings.cluster_addr, Some(listener), router, work)
            .await
    }

    fn check_all_have_asked(&self, offer: &Mutex<Offer>) -> Result<()> {
        let asked = offer.lock().asked.clone();
        let missing = (1..self.addresses.len()).filter(|position| !asked.contains(position));
        let missing = Vec::from_iter(missing.map(|position| self.addresses[position].as_str()));
        ensure!(
            missing.is_empty(),
            "waiting for {}. {LATER_JOIN}",
            missing.join(", ")
        );
        Ok(())
    }

    /// Stretches the root key. The addresses keep two clusters with the same key apart.
    fn first_key(&self, settings: &ClusterConfig) -> Result<Secret> {
        let root = settings
            .root
            .as_ref()
            .filter(|_| settings.has_cluster_tls)
            .context("set KVFS_CLUSTER_SECRET, or a root key without KVFS_CLUSTER_TLS=false")?;
        if root.secret == DEFAULT_KEY {
            tracing::warn!(
                "everybody knows the password {DEFAULT_KEY}, and can get the cluster secret with \
                 it while the servers form their cluster; set MINIO_ROOT_PASSWORD"
            );
        }
        let text = format!(
            "forming {} {} {}",
            root.id,
            root.secret,
            self.addresses.join(",")
        );
        Ok(membership::secret::forms(&Secret::new(&text)?).swap_remove(0))
    }

    /// Returns both sides of mutual TLS between servers with this secret.
    fn tls_from(&self, secret: &Secret) -> Result<(Arc<ServerTls>, Arc<dyn Connector>)> {
        let made = certificates(secret, "new")?;
        let (listener, client) = tls::mutual(&made.authority, &made.certificate, &made.key)?;
        let client = Arc::new(client);
        let profile = Profile {
            name: "new".into(),
            run: 0,
            member: None,
            cluster: None,
            has_cluster: false,
        };
        let connector = ByName {
            network: Arc::new(client::TcpConnector),
            address_book: Arc::new(AddressBook::new(profile, String::new(), Default::default())),
            tls: Some(TlsConnector::new(move || client.clone())),
        };
        Ok((Arc::new(ServerTls::fixed(listener)), Arc::new(connector)))
    }

    /// Listens until `work` has ended.
    async fn serving(
        &self,
        address: &str,
        tls: Option<Arc<ServerTls>>,
        router: Router,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let listener = self.platform.listeners.bind(address).await?.with_tls(tls);
        tokio::select! {
            done = work => done,
            () = listener.run(router, ServerOptions::default(), Default::default()) => {
                Err(anyhow!("the listener on {address} has ended"))
            }
        }
    }

    async fn repeat<T, F: Future<Output = Result<T>>>(&self, attempt: impl Fn() -> F) -> T {
        let Ok(done) = retry(attempt, |error, _| {
            let reason = format!("{error:#}");
            if std::mem::replace(&mut *self.reason.lock(), reason.clone()) != reason {
                tracing::warn!("forming the cluster: {reason}");
            }
            Ok::<_, Infallible>(RETRY)
        })
        .await;
        done
    }

    fn store(&self, name: &str, secret: &Secret) -> Result<()> {
        self.data_dir.create()?;
        let path = self.data_dir.secrets().join(name);
        disk::replace(&*self.data_dir.disk, &path, secret.expose())
            .with_context(|| format!("writing {}", path.display()))?;
        self.data_dir.disk.make_private(&path);
        Ok(())
    }
}
