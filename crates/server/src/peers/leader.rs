//! Routes a server's requests to the current metadata leader.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::rpc::{self, MetaReply, MetaRequest, Remote, Transport};
use api::{MetaError, Metadata};
use async_trait::async_trait;
use axum::Router;
use bootstrap::Secret;
use bootstrap::admin_router::AdminAuth;
use client::{HttpAdmin, HttpMetadata, LeaderFilter, framed_metadata};
use consensus::ReportedLog;
use coord::http::forwarding_router;
use coord::{Coordinator, Leader};
use domain::member::{server_address, server_of};
use membership::AddressBook;
use membership::gossip::Responses;
use platform::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::identity::keys::{self, Keys};
use crate::process::environment::Platform;

/// Time that a read waits for this follower's metadata tables to catch up, before the read goes to
/// the leader instead.
const READ_HERE_WITHIN: Duration = Duration::from_millis(100);

/// After a read from this server's tables has failed, reads go to the leader for this long.
const AVOID_FOR: Duration = Duration::from_secs(1);

/// Finds the leader. Clones share their state.
#[derive(Clone)]
pub struct ToLeader(Arc<Shared>);

struct Shared {
    address_book: Arc<AddressBook>,
    platform: Platform,
    admin_token: Secret,
    cluster_secret: Secret,
    own: OnceLock<Coordinator>,
    /// When a read from this server's tables has last failed.
    failed_at: Mutex<Option<Instant>>,
    /// The end of each other server's log, according to the last round of gossip.
    log_ends: Mutex<BTreeMap<String, ReportedLog>>,
    clients: Mutex<Option<Arc<Clients>>>,
}

impl Shared {
    /// Returns whether the coordinator at `address` may get this server's requests.
    fn can_lead(&self, address: &str) -> bool {
        let (Some(own), Some(name)) = (self.own.get(), server_of(address)) else {
            return true;
        };
        let reported = self.log_ends.lock().get(name).copied();
        own.group().can_be_led_by(address, reported) || name == self.address_book.own().name
    }
}

/// Clients for one list of coordinators.
struct Clients {
    addresses: Vec<String>,
    meta: HttpMetadata,
    admin: HttpAdmin,
    router: Router,
}

impl ToLeader {
    pub fn new(address_book: Arc<AddressBook>, platform: Platform, keys: &Keys) -> Self {
        Self(Arc::new(Shared {
            address_book,
            platform,
            admin_token: keys.admin.clone(),
            cluster_secret: keys.cluster.clone(),
            own: OnceLock::new(),
            failed_at: Mutex::default(),
            log_ends: Mutex::default(),
            clients: Mutex::default(),
        }))
    }

    /// Sets the coordinator of this server.
    pub fn set_own(&self, coordinator: Coordinator) {
        self.0.own.get_or_init(|| coordinator);
    }

    /// Records the ends of the logs from a round of gossip that has begun at `asked_at`.
    pub fn note_log_ends(&self, responses: &Responses, asked_at: Instant) {
        let ends = responses.values().flatten().filter_map(|gossip| {
            let report = gossip.report.as_ref()?;
            let log = ReportedLog {
                last_index: report.log?.index,
                has_several_voters: report.members.iter().filter(|member| member.voter).count() > 1,
                asked_at,
            };
            Some((gossip.profile.name.clone(), log))
        });
        *self.0.log_ends.lock() = ends.collect();
    }

    /// Returns the coordinator of this server, if it is a member of the Raft group.
    pub fn local_coordinator(&self) -> Option<&Coordinator> {
        self.0.own.get()
    }

    /// Returns the coordinator of this server, while it leads.
    pub fn own_leader(&self) -> Option<&Coordinator> {
        self.0
            .own
            .get()
            .filter(|own| matches!(own.leader(), Leader::Local))
    }

    /// Returns the metadata of the cluster.
    pub fn meta(&self) -> Arc<dyn Metadata> {
        Arc::new(Remote(self.clone()))
    }

    /// Returns a client for administration.
    pub fn admin(&self) -> HttpAdmin {
        self.clients().admin.clone()
    }

    /// Returns the admin router for the S3 port, which forwards requests to the leader.
    pub fn admin_router(&self) -> Router {
        self.clients().router.clone()
    }

    /// Reads from this follower's own tables. The read is still linearizable, and concurrent reads
    /// share one message to the leader. Returns `None` if the request should go to the leader,
    /// because the local tables are behind or have failed.
    async fn read_here(&self, request: &MetaRequest) -> Option<Result<MetaReply, MetaError>> {
        let own = self.0.own.get()?;
        if self
            .0
            .failed_at
            .lock()
            .is_some_and(|at| at.elapsed() < AVOID_FOR)
        {
            return None;
        }
        match timeout(READ_HERE_WITHIN, rpc::respond_to(own, request.clone())).await {
            Ok(response @ (Ok(_) | Err(MetaError::NotFound))) => Some(response),
            // This kind of request needs the leader. The local tables are fine, so keep using them
            // for other reads.
            Ok(Err(MetaError::NotLeader { .. })) => None,
            _ => {
                *self.0.failed_at.lock() = Some(Instant::now());
                None
            }
        }
    }

    /// Returns clients for the coordinators that respond. Call this only once the server knows its
    /// cluster id, from which the clients' signing secret is derived.
    fn clients(&self) -> Arc<Clients> {
        let Shared {
            address_book,
            platform,
            ..
        } = &*self.0;
        let members = address_book
            .all()
            .into_iter()
            .filter(|server| server.is_up && server.profile.member.is_some());
        let mut addresses: Vec<_> = members
            .map(|server| server_address(&server.profile.name))
            .collect();
        if addresses.is_empty() {
            addresses.push(server_address(&address_book.own().name));
        }
        let mut cached = self.0.clients.lock();
        if let Some(clients) = cached
            .as_ref()
            .filter(|clients| clients.addresses == addresses)
        {
            return clients.clone();
        }
        let secret = keys::for_coordinators(
            &self.0.cluster_secret,
            &address_book.own().cluster.unwrap_or_default(),
        );
        let http = platform.http_to_coords(Some(&secret));
        let admin = HttpAdmin::new(http.clone(), addresses.clone(), secret.expose_text());
        // The reference is weak, because `Shared` owns the clients.
        let shared = Arc::downgrade(&self.0);
        let filter: LeaderFilter = Arc::new(move |address| {
            shared
                .upgrade()
                .is_none_or(|shared| shared.can_lead(address))
        });
        let admin = admin.with_filter(filter.clone());
        let meta = framed_metadata(http.clone(), addresses.clone());
        let auth = AdminAuth::from(&self.0.admin_token);
        let clients = Clients {
            meta: Remote(meta.0.with_filter(filter)),
            router: forwarding_router(admin.clone(), auth),
            admin,
            addresses,
        };
        cached.insert(Arc::new(clients)).clone()
    }
}

#[async_trait]
impl Transport for ToLeader {
    async fn carry(&self, request: MetaRequest) -> Result<MetaReply, MetaError> {
        if let Some(own) = self.own_leader() {
            return rpc::respond_to(own, request).await;
        }
        if request.is_read()
            && let Some(response) = self.read_here(&request).await
        {
            return response;
        }
        self.clients().meta.0.carry(request).await
    }
}
