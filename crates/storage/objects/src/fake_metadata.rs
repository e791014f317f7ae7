//! Simulated metadata for tests. It grants a lease and accepts changes, unless a fault is set.

use std::future::pending;
use std::sync::Arc;

use api::metadata::{Changed, FoundExtent, Grant, ListPage, ListQuery, LookupResult, Seen};
use api::reads::{ClusterFacts, FoundContent, Read, ReadResponse};
use api::{ChunkStore, MetaError, Metadata};
use async_trait::async_trait;
use datapath::Connect;
use domain::change::{Change, ChangeOptions, Outcome, Renewal, Session};
use domain::keys_version::KeysVersion;
use domain::level::LEVEL;
use domain::record::{BucketRow, ObjectName};
use domain::urlkey::UrlKey;
use domain::view::{ClusterView, NodeView};
use domain::{BucketName, LogPosition, NodeId};
use platform::sync::Mutex;

/// A fault of the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Fault {
    #[default]
    None,
    /// No request gets a response.
    Unavailable,
    /// New bodies are refused, as if the coordinator's disk were full.
    Full,
    /// Renewals arrive, and get no response.
    HeldRenewals,
}

/// The simulated metadata. At first, it has no objects and no nodes.
#[derive(Default)]
pub(crate) struct FakeMetadata {
    /// The result of each lookup.
    pub found: Mutex<Option<LookupResult>>,
    /// The result of each lookup of a body by its id.
    pub content: Mutex<Option<FoundContent>>,
    /// The nodes. A view with revision 0 is never sent.
    pub view: Mutex<ClusterView>,
    /// The current fault.
    pub fault: Mutex<Fault>,
    /// The changes that were executed, in order.
    pub changes: Mutex<Vec<Change>>,
    /// The renewals that have arrived, in order.
    pub renewals: Mutex<Vec<Renewal>>,
}

impl FakeMetadata {
    fn check(&self) -> Result<(), MetaError> {
        if *self.fault.lock() == Fault::Unavailable {
            return Err(unavailable());
        }
        Ok(())
    }
}

fn unavailable() -> MetaError {
    MetaError::Unavailable {
        reason: "set by the test".into(),
    }
}

#[async_trait]
impl Metadata for FakeMetadata {
    async fn set_config(
        &self,
        _: u64,
        _: Vec<(String, domain::config::Value)>,
    ) -> Result<bool, MetaError> {
        Err(MetaError::NotFound)
    }

    async fn open_lease(&self, _: &str) -> Result<Grant, MetaError> {
        self.check()?;
        Ok(Grant {
            lease: LogPosition::new(1, 0),
            index: 1,
        })
    }

    async fn renew_lease(
        &self,
        _: LogPosition,
        renewal: Renewal,
    ) -> Result<Option<u64>, MetaError> {
        self.check()?;
        self.renewals.lock().push(renewal);
        if *self.fault.lock() == Fault::HeldRenewals {
            pending().await
        }
        Ok(Some(1))
    }

    async fn close_lease(&self, _: LogPosition) -> Result<(), MetaError> {
        self.check()
    }

    async fn change(&self, _: Session, change: Change) -> Result<Changed, MetaError> {
        self.check()?;
        if *self.fault.lock() == Fault::Full && matches!(change, Change::BeginBody { .. }) {
            return Err(MetaError::Full {
                reason: "set by the test".into(),
            });
        }
        self.changes.lock().push(change);
        Ok(Changed {
            index: 1,
            outcome: Ok(Outcome::Done),
        })
    }

    async fn lookup(&self, _: &ObjectName) -> Result<LookupResult, MetaError> {
        self.found.lock().clone().ok_or_else(unavailable)
    }

    async fn extent(&self, _: LogPosition, _: u32) -> Result<FoundExtent, MetaError> {
        Err(unavailable())
    }

    async fn list(&self, _: &ListQuery) -> Result<ListPage, MetaError> {
        Err(unavailable())
    }

    async fn buckets(
        &self,
        _: Option<&str>,
        _: usize,
    ) -> Result<Vec<(BucketName, BucketRow)>, MetaError> {
        Err(unavailable())
    }

    async fn view(&self, known: u64) -> Result<ClusterView, MetaError> {
        let view = self.view.lock().clone();
        if view.revision == known {
            pending().await
        }
        Ok(view)
    }

    async fn report_nodes(&self, _: LogPosition, _: &[(NodeId, Seen)]) -> Result<(), MetaError> {
        self.check()
    }

    async fn url_keys(&self) -> Result<Vec<UrlKey>, MetaError> {
        Err(unavailable())
    }

    async fn read(&self, read: &Read) -> Result<ReadResponse, MetaError> {
        match read {
            Read::Cluster => Ok(ReadResponse::Cluster(ClusterFacts {
                level: LEVEL,
                gateway_level: LEVEL,
                clock: Default::default(),
            })),
            Read::Content(_) => Ok(ReadResponse::Content(
                self.content.lock().clone().map(Box::new),
            )),
            _ => Err(unavailable()),
        }
    }

    async fn keyed_read(&self, read: &Read) -> Result<(KeysVersion, ReadResponse), MetaError> {
        Ok((KeysVersion::default(), self.read(read).await?))
    }

    async fn change_with(
        &self,
        session: Session,
        change: Change,
        _: ChangeOptions,
    ) -> Result<Changed, MetaError> {
        self.change(session, change).await
    }
}

/// Connects to no node, since the fake knows none.
pub(crate) struct NoNodes;

impl Connect for NoNodes {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        unreachable!("{} is not in the fake's view", node.addr)
    }
}
