//! The metadata interface as messages between gateways and coordinators.
//!
//! There is one request type and one reply type, encoded as records (see `domain::codec`).
//! [`respond_to`] turns a request into a call of [`Metadata`]. [`Remote`] turns calls into
//! requests.

use async_trait::async_trait;
use domain::change::{Change, ChangeOptions, Renewal, Session};
use domain::config::Value;
use domain::keys_version::KeysVersion;
use domain::record::{BucketRow, ObjectName};
use domain::urlkey::UrlKey;
use domain::view::ClusterView;
use domain::{BucketName, LogPosition, NodeId};
use serde::{Deserialize, Serialize};

use crate::metadata::{
    Changed, FoundExtent, Grant, ListPage, ListQuery, LookupResult, MetaError, Metadata, Seen,
};
use crate::reads::{Read, ReadResponse};

/// A request to a coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MetaRequest {
    /// [`Metadata::open_lease`].
    OpenLease(String),
    /// [`Metadata::renew_lease`].
    RenewLease(LogPosition, Renewal),
    /// [`Metadata::close_lease`].
    CloseLease(LogPosition),
    /// [`Metadata::change`].
    Change(Session, Box<Change>),
    /// Never sent. The encoding numbers the variants, so this one keeps the later ones in place.
    Lookup(ObjectName),
    /// [`Metadata::extent`].
    Extent(LogPosition, u32),
    /// [`Metadata::list`].
    List(ListQuery),
    /// [`Metadata::buckets`].
    Buckets(Option<String>, usize),
    /// [`Metadata::view`].
    View(u64),
    /// [`Metadata::url_keys`].
    UrlKeys,
    /// [`Metadata::report_nodes`].
    ReportNodes(LogPosition, Vec<(NodeId, Seen)>),
    /// [`Metadata::read`].
    Read(Read),
    /// [`Metadata::set_config`].
    SetConfig(u64, Vec<(String, Value)>),
    /// [`Metadata::keyed_read`].
    KeyedRead(Read),
    /// [`Metadata::change_with`], if the version of the keys is the only option.
    KeyedChange(KeysVersion, Session, Box<Change>),
    /// [`Metadata::change_with`].
    ChangeWith(Session, Box<Change>, ChangeOptions),
}

impl MetaRequest {
    /// Returns the change that the request commits.
    pub fn change(&self) -> Option<&Change> {
        match self {
            Self::Change(_, change)
            | Self::KeyedChange(_, _, change)
            | Self::ChangeWith(_, change, _) => Some(change),
            _ => None,
        }
    }

    /// Returns `true` if the request may have changed something when its reply was lost.
    pub fn changes(&self) -> bool {
        matches!(
            self,
            Self::OpenLease(_)
                | Self::RenewLease(..)
                | Self::CloseLease(_)
                | Self::Change(..)
                | Self::KeyedChange(..)
                | Self::ChangeWith(..)
                | Self::SetConfig(..)
        )
    }

    /// Returns `true` if each coordinator can serve the request from its own tables.
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Read(_)
                | Self::KeyedRead(_)
                | Self::Extent(..)
                | Self::List(_)
                | Self::Buckets(..)
        )
    }

    /// Returns `true` if the coordinator may hold the reply back for
    /// [`crate::metadata::VIEW_POLL`].
    pub fn is_watch(&self) -> bool {
        matches!(self, Self::View(_))
    }
}

/// The reply of a coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MetaReply {
    /// To [`MetaRequest::OpenLease`].
    Grant(Grant),
    /// To [`MetaRequest::RenewLease`].
    Renewed(Option<u64>),
    /// To [`MetaRequest::CloseLease`].
    Closed,
    /// To [`MetaRequest::Change`].
    Changed(Changed),
    /// Never sent, like [`MetaRequest::Lookup`].
    Found(Box<LookupResult>),
    /// To [`MetaRequest::Extent`].
    Extent(FoundExtent),
    /// To [`MetaRequest::List`].
    List(ListPage),
    /// To [`MetaRequest::Buckets`].
    Buckets(Vec<(BucketName, BucketRow)>),
    /// To [`MetaRequest::View`].
    View(ClusterView),
    /// To [`MetaRequest::UrlKeys`].
    UrlKeys(Vec<UrlKey>),
    /// To [`MetaRequest::ReportNodes`].
    Noted,
    /// To [`MetaRequest::Read`].
    Answer(ReadResponse),
    /// To [`MetaRequest::SetConfig`].
    ConfigSet(bool),
    /// To [`MetaRequest::KeyedRead`].
    KeyedAnswer(KeysVersion, ReadResponse),
}

/// Calls `meta` with a request.
pub async fn respond_to(meta: &dyn Metadata, request: MetaRequest) -> Result<MetaReply, MetaError> {
    use MetaRequest as Request;
    Ok(match request {
        Request::OpenLease(holder) => MetaReply::Grant(meta.open_lease(&holder).await?),
        Request::RenewLease(lease, renewal) => {
            MetaReply::Renewed(meta.renew_lease(lease, renewal).await?)
        }
        Request::CloseLease(lease) => {
            meta.close_lease(lease).await?;
            MetaReply::Closed
        }
        Request::Change(session, change) => {
            MetaReply::Changed(meta.change(session, *change).await?)
        }
        Request::Lookup(_) => {
            let reason = "this request is no longer supported: upgrade this gateway".into();
            return Err(MetaError::Refused { reason });
        }
        Request::SetConfig(seen, rows) => MetaReply::ConfigSet(meta.set_config(seen, rows).await?),
        Request::Extent(body, extent) => MetaReply::Extent(meta.extent(body, extent).await?),
        Request::List(query) => MetaReply::List(meta.list(&query).await?),
        Request::Buckets(after, limit) => {
            MetaReply::Buckets(meta.buckets(after.as_deref(), limit).await?)
        }
        Request::View(known) => MetaReply::View(meta.view(known).await?),
        Request::UrlKeys => MetaReply::UrlKeys(meta.url_keys().await?),
        Request::ReportNodes(lease, seen) => {
            meta.report_nodes(lease, &seen).await?;
            MetaReply::Noted
        }
        Request::Read(read) => MetaReply::Answer(meta.read(&read).await?),
        Request::KeyedRead(read) => {
            let (keys, response) = meta.keyed_read(&read).await?;
            MetaReply::KeyedAnswer(keys, response)
        }
        Request::KeyedChange(keys, session, change) => {
            let options = ChangeOptions::with_keys(keys);
            MetaReply::Changed(meta.change_with(session, *change, options).await?)
        }
        Request::ChangeWith(session, change, options) => {
            MetaReply::Changed(meta.change_with(session, *change, options).await?)
        }
    })
}

/// Sends requests to a coordinator.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Sends `request` and returns its reply. The error tells whether the request may have been
    /// executed.
    async fn carry(&self, request: MetaRequest) -> Result<MetaReply, MetaError>;
}

/// Metadata behind a [`Transport`].
pub struct Remote<C>(pub C);

macro_rules! request {
    ($self:ident, $request:expr, $reply:pat => $value:expr) => {
        match $self.0.carry($request).await? {
            $reply => Ok($value),
            other => Err(MetaError::Failed {
                reason: format!("the coordinator sent an unexpected response: {other:?}"),
            }),
        }
    };
}

#[async_trait]
impl<C: Transport> Metadata for Remote<C> {
    async fn open_lease(&self, holder: &str) -> Result<Grant, MetaError> {
        request!(self, MetaRequest::OpenLease(holder.into()), MetaReply::Grant(grant) => grant)
    }

    async fn renew_lease(
        &self,
        lease: LogPosition,
        renewal: Renewal,
    ) -> Result<Option<u64>, MetaError> {
        request!(self, MetaRequest::RenewLease(lease, renewal), MetaReply::Renewed(index) => index)
    }

    async fn close_lease(&self, lease: LogPosition) -> Result<(), MetaError> {
        request!(self, MetaRequest::CloseLease(lease), MetaReply::Closed => ())
    }

    async fn change(&self, session: Session, change: Change) -> Result<Changed, MetaError> {
        let request = MetaRequest::Change(session, Box::new(change));
        request!(self, request, MetaReply::Changed(changed) => changed)
    }

    async fn extent(&self, body: LogPosition, extent: u32) -> Result<FoundExtent, MetaError> {
        request!(self, MetaRequest::Extent(body, extent), MetaReply::Extent(found) => found)
    }

    async fn list(&self, query: &ListQuery) -> Result<ListPage, MetaError> {
        request!(self, MetaRequest::List(query.clone()), MetaReply::List(page) => page)
    }

    async fn buckets(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(BucketName, BucketRow)>, MetaError> {
        let request = MetaRequest::Buckets(after.map(str::to_string), limit);
        request!(self, request, MetaReply::Buckets(page) => page)
    }

    async fn view(&self, known: u64) -> Result<ClusterView, MetaError> {
        request!(self, MetaRequest::View(known), MetaReply::View(view) => view)
    }

    async fn report_nodes(
        &self,
        lease: LogPosition,
        seen: &[(NodeId, Seen)],
    ) -> Result<(), MetaError> {
        request!(self, MetaRequest::ReportNodes(lease, seen.to_vec()), MetaReply::Noted => ())
    }

    async fn url_keys(&self) -> Result<Vec<UrlKey>, MetaError> {
        request!(self, MetaRequest::UrlKeys, MetaReply::UrlKeys(keys) => keys)
    }

    async fn read(&self, read: &Read) -> Result<ReadResponse, MetaError> {
        request!(self, MetaRequest::Read(read.clone()), MetaReply::Answer(response) => response)
    }

    async fn set_config(&self, seen: u64, rows: Vec<(String, Value)>) -> Result<bool, MetaError> {
        request!(self, MetaRequest::SetConfig(seen, rows), MetaReply::ConfigSet(is_set) => is_set)
    }

    async fn keyed_read(&self, read: &Read) -> Result<(KeysVersion, ReadResponse), MetaError> {
        let request = MetaRequest::KeyedRead(read.clone());
        request!(self, request, MetaReply::KeyedAnswer(keys, response) => (keys, response))
    }

    async fn change_with(
        &self,
        session: Session,
        change: Change,
        options: ChangeOptions,
    ) -> Result<Changed, MetaError> {
        let change = Box::new(change);
        let request = match options.only_keys() {
            Some(keys) => MetaRequest::KeyedChange(keys, session, change),
            None => MetaRequest::ChangeWith(session, change, options),
        };
        request!(self, request, MetaReply::Changed(changed) => changed)
    }
}
