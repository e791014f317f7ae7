//! The clients for the *sources* of moves, the stores that buckets move from. The address and the
//! access key of a source are those of a target, which the operator can change at any time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use admin_api::buckets::history::NewTarget;
use api::moving::{SourceBytes, Sources};
use async_trait::async_trait;
use client::{Connector, Endpoint};
use domain::BucketName;
use domain::moving::{RemoteBody, SourceError};
use domain::view::ClusterView;
use iam::Identities;
use iam::targets::Site;
use objects::Objects;
use platform::sync::{Mutex, watch};
use platform::{Clock, Entropy};
use s3::store::Store;
use tokio::time::timeout;
use transfer::remote::{Credentials, Remote, Settings, connector_to_target};
use transfer::source::{Source, SourceResult, shortened};

use crate::download::Download;

/// The time after which a request without any progress has failed. An import has the same default.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The time in which a source must begin its response while a client or an operator waits. A read
/// makes two attempts, and still ends before the usual timeout of an SDK.
const RESPONSE_WITHIN: Duration = Duration::from_secs(10);

/// How a gateway reaches other stores.
pub struct Network {
    /// The clock for signatures.
    pub clock: Arc<dyn Clock>,
    /// The source of the jitter in retry pauses.
    pub entropy: Arc<dyn Entropy>,
    /// Connects to other stores in a simulation. `None` stands for the real network.
    pub to_sites: Option<Arc<dyn Connector>>,
    /// The CAs of the targets that have none of their own, in place of those of the system.
    pub ca: Option<PathBuf>,
}

/// The clients of one gateway.
pub struct SourceClients {
    /// The reference is weak, because the store's object service keeps these clients.
    store: Weak<Store>,
    views: watch::Receiver<Arc<ClusterView>>,
    network: Network,
    /// The client of each target, with the access for which it was created.
    clients: Mutex<BTreeMap<String, (Site, Source)>>,
}

impl SourceClients {
    /// Creates the clients, and lets `objects` read remote bodies through them.
    pub fn register(store: &Arc<Store>, objects: &Objects, network: Network) -> Arc<Self> {
        let clients = Arc::new(Self {
            store: Arc::downgrade(store),
            views: objects.views(),
            network,
            clients: Mutex::default(),
        });
        objects.set_sources(clients.clone());
        clients
    }

    /// Tries the address and the access key of a source before they are stored. `bucket` is one
    /// that moves from it. Returns the problem, if any.
    pub async fn test(&self, new: &NewTarget, bucket: Option<&BucketName>) -> Option<String> {
        let tested = within(RESPONSE_WITHIN, async {
            let site = Site::parse(&new.target.url, new.token.as_deref());
            let site = Site {
                ca: self.store()?.directory().ca_after(new),
                ..site.map_err(|why| SourceError::Refused(why.into()))?
            };
            let source = self.connect(new.target.url.clone(), &site)?;
            match bucket {
                Some(bucket) => source.check_bucket(bucket.as_str()).await,
                None => source.check_key().await,
            }
        });
        tested.await.err().map(|error| error.to_string())
    }

    /// Returns the client for the target with this name.
    pub(crate) async fn get(&self, target: &str) -> SourceResult<Source> {
        let store = self.store()?;
        let mut found = store.directory().source(target);
        if found.is_err() {
            // Another gateway may have added the target a moment ago.
            let directory = store.fresh_directory().await;
            let directory = directory.map_err(|error| unavailable(&error.message))?;
            found = directory.source(target);
        }
        let (url, site) = found.map_err(SourceError::Refused)?;

        let known = self.clients.lock().get(target).cloned();
        if let Some((known_site, source)) = known
            && known_site == site
            && source.url() == url
        {
            return Ok(source);
        }
        let source = self.connect(url, &site)?;
        let entry = (site, source.clone());
        self.clients.lock().insert(target.into(), entry);
        Ok(source)
    }

    /// Drops the clients, and with them the access keys, of the targets that are not in use.
    pub(crate) fn retain(&self, is_used: impl Fn(&str) -> bool) {
        self.clients.lock().retain(|target, _| is_used(target));
    }

    /// Returns the wall clock, in milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.network.clock.wall_ms()
    }

    fn store(&self) -> SourceResult<Arc<Store>> {
        let store = self.store.upgrade();
        store.ok_or_else(|| unavailable("this gateway is stopping"))
    }

    fn connect(&self, url: String, site: &Site) -> SourceResult<Source> {
        // Without the id of this store in each request, the store could take itself for the source.
        let view = self.views.get();
        if *view == ClusterView::default() {
            return Err(unavailable("this gateway is starting"));
        }

        let Network {
            clock,
            entropy,
            to_sites,
            ca,
        } = &self.network;
        let endpoint = Endpoint::parse(&site.address.endpoint);
        let endpoint = endpoint.ok_or_else(|| unavailable("its address is invalid"))?;
        let own_cas = site.ca.as_deref();
        let connector = connector_to_target(&endpoint, own_cas, ca.as_deref(), to_sites.as_ref());
        let settings = Settings {
            name: endpoint.address(),
            endpoint,
            connector: connector.map_err(|error| unavailable(&error.to_string()))?,
            credentials: Credentials::fixed(site.key_id.clone(), site.secret.clone()),
            region: site.address.region.as_deref().unwrap_or("us-east-1").into(),
            is_virtual: None,
            bucket: None,
            timeout: TIMEOUT,
        };
        let remote = Remote::in_gateway(settings, clock.clone(), entropy.clone());
        Ok(Source::new(remote, url, view.cluster_id))
    }
}

#[async_trait]
impl Sources for SourceClients {
    async fn read(
        &self,
        body: &RemoteBody,
        range: Range<u64>,
    ) -> Result<Box<dyn SourceBytes>, SourceError> {
        let opening = within(RESPONSE_WITHIN, async {
            let source = self.get(&body.source).await?;
            Download::open(source, body, range).await
        });
        let download: Box<dyn SourceBytes> = Box::new(opening.await?);
        Ok(download)
    }

    async fn check(&self, body: &RemoteBody) -> Result<(), SourceError> {
        let headers = within(TIMEOUT, async {
            let source = self.get(&body.source).await?;
            source.describe(body.bucket.as_str(), &body.version).await
        });
        headers.await.map(drop)
    }
}

async fn within<T>(
    limit: Duration,
    request: impl Future<Output = SourceResult<T>>,
) -> SourceResult<T> {
    let late = |_| {
        unavailable(&format!(
            "it has not responded within {} s",
            limit.as_secs()
        ))
    };
    timeout(limit, request).await.map_err(late)?
}

fn unavailable(reason: &str) -> SourceError {
    SourceError::Unreachable(shortened(reason))
}
