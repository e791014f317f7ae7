//! The store behind the S3 service: buckets, objects and uploads, on top of the object service.
//!
//! Every read reflects all changes that were acknowledged before it began. A change whose
//! precondition does not hold fails, and changes nothing.
//!
//! The coordinators, which keep the metadata, decide about everything that two gateways could do at
//! the same time: conditions, versions, locks, and whether an upload is complete. Each change says
//! which state of the bucket's settings was used to authorize it, and fails if the settings have
//! changed since (see [`domain::change::guarded`]). The S3 service then repeats the request,
//! beginning with the permission check.
//!
//! Buckets that were created through the native API belong to the user [`iam::ADMIN`].

mod attributes;
mod authors;
mod buckets;
mod content;
mod destinations;
mod expiry;
mod feeds;
mod identities;
mod moving;
mod notify;
mod objects;
mod replicas;
mod replication;
mod restores;
mod root;
pub mod rounds;
mod site_rules;
mod sites;
mod uploads;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use ::objects::encryption::KeyError;
use ::objects::{FollowedKeys, ObjectError, Objects};
use admin_api::advice::with_advice;
use api::reads::Credential;
use api::{ErrorCode, Metadata, Query};
use bootstrap::audit::{self, Audit, LogSlot};
use domain::change::guarded::BucketChange;
use domain::change::{Outcome, Precondition, Refusal};
use domain::encryption::{Encryption, Envelope};
use domain::feed::Problem;
use domain::moving::MoveRefusal;
use platform::sync::watch;
use platform::{Clock, Entropy};

pub use self::buckets::BucketRange;
pub use ::objects::{ContentState, Healing};

pub use self::attributes::attributes_of;
use self::buckets::RecentBuckets;
pub use self::content::{Content, ObjectLookup, Opened, Reader};
pub use self::destinations::{FoundObjects, Route, Sample, TargetClient, TargetInspection};
pub use self::expiry::RulesApplied;
pub use self::notify::Notifier;
pub use self::replicas::LocalVersion;
pub use self::restores::{BucketRestore, KeyToRestore};
use crate::model::DecidedAt;
use s3_wire::error::{Code, Result, S3Error};

/// The buckets and objects of a cluster.
pub struct Store {
    objects: Objects,
    keys: Arc<FollowedKeys<Credential>>,
    directory: Arc<identities::Followed>,
    buckets: RecentBuckets,
    rule_states: replication::RuleStateCache,
    noted_senders: sites::NotedSenders,
    /// The client for requests to other sites. The reference is weak, because the client keeps the
    /// store alive, and a cycle would leak both.
    target_client: platform::sync::Mutex<Option<Weak<dyn TargetClient>>>,
    root: platform::sync::Mutex<root::RootRecord>,
    /// The revision of the access keys and the configuration at which the cache `buckets` was last
    /// emptied.
    keys_revision: AtomicU64,
    /// The length of a day for lifecycle rules. Tests and demos shorten it.
    day_ms: AtomicU64,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Store {
    /// Creates the store. Access keys are kept up to date in the background.
    pub fn new(
        objects: Objects,
        meta: Arc<dyn Metadata>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let directory = identities::Followed::start(meta.clone(), objects.views());
        let keys = FollowedKeys::start(objects.views(), false, move || {
            let meta = meta.clone();
            Box::pin(async move { Query::credentials().send(&*meta).await })
        });
        Self {
            objects,
            keys,
            directory,
            buckets: RecentBuckets::default(),
            rule_states: Default::default(),
            noted_senders: Default::default(),
            target_client: Default::default(),
            root: Default::default(),
            keys_revision: AtomicU64::new(0),
            day_ms: AtomicU64::new(s3_wire::settings::lifecycle::DAY_MS),
            clock,
            entropy,
        }
    }

    /// Returns a channel with the current access keys, which is updated whenever they change.
    pub fn access_keys(&self) -> watch::Receiver<Arc<Vec<Credential>>> {
        self.keys.subscribe()
    }

    /// Returns whether the metadata is known to be an old copy, which may lack objects.
    pub(crate) fn is_metadata_outdated(&self) -> bool {
        self.objects.is_metadata_outdated()
    }

    /// Waits until there is an access key.
    pub async fn until_keyed(&self) {
        // This cannot fail, because `self` owns the sender.
        self.keys
            .subscribe()
            .wait_for(|keys| !keys.is_empty())
            .await
            .ok();
    }

    async fn query<T>(&self, query: Query<T>) -> Result<T> {
        self.objects.query(query).await.map_err(refused)
    }

    /// Returns the envelope (the salt and the name of the parent key) for new encrypted content.
    /// The content's length is not set yet. Fails if the encryption key cannot be used.
    pub(crate) async fn new_envelope(
        &self,
        encryption: Option<&Encryption>,
    ) -> Result<Option<Envelope>> {
        match encryption {
            Some(it) => Ok(Some(
                self.objects.new_envelope(it).await.map_err(refused)?.0,
            )),
            None => Ok(None),
        }
    }

    async fn commit(&self, change: BucketChange, decided_at: DecidedAt) -> Result<Outcome> {
        let change = change.guarded_by(decided_at);
        self.objects.commit(change).await.map_err(refused)
    }
}

/// Returns the error for a commit whose outcome is of the wrong kind for the change that was sent.
fn unexpected(outcome: &Outcome) -> S3Error {
    tracing::error!(
        ?outcome,
        "the coordinator's reply does not match the change that was sent, which is a bug; the \
         request fails"
    );
    Code::InternalError.into()
}

/// Converts an error of the object service.
fn refused(error: ObjectError) -> S3Error {
    error.log();
    let code = match &error {
        ObjectError::Refused(Refusal::Changed) => Code::OperationAborted,
        ObjectError::Revoked => Code::ServiceUnavailable,
        ObjectError::Refused(Refusal::NotEncrypted) => Code::InvalidRequest,
        ObjectError::Key(KeyError::Disabled(_)) => {
            return S3Error::new(Code::AccessDenied, error.to_string());
        }
        ObjectError::Key(KeyError::SecretUnconfirmed) => Code::InvalidRequest,
        ObjectError::Key(KeyError::Unknown(_) | KeyError::OfClient) => Code::InvalidArgument,
        ObjectError::Refused(Refusal::Feed { problem, why }) => {
            let code = match problem {
                Problem::Missing => Code::NoSuchFeed,
                Problem::Gone => Code::ChangesGone,
                Problem::Full => Code::QuotaExceeded,
                Problem::KeepsData => Code::BucketNotEmpty,
                Problem::NotOwner => Code::AccessDenied,
                Problem::Invalid => Code::InvalidArgument,
                Problem::OldGateway => Code::ServiceUnavailable,
            };
            return S3Error::new(code, why.clone());
        }
        ObjectError::Refused(Refusal::Move(refusal)) => return refused_move(refusal),
        ObjectError::TooLarge { limit } => {
            let error = S3Error::new(Code::EntityTooLarge, error.to_string());
            return error.detail("MaxSizeAllowed", limit);
        }
        ObjectError::Refused(Refusal::NoSuchUpload) => Code::NoSuchUpload,
        ObjectError::Refused(Refusal::PartDiffers { .. }) => Code::InvalidPart,
        error => match error.code() {
            ErrorCode::NoSuchKey => Code::NoSuchKey,
            ErrorCode::NoSuchBucket => Code::NoSuchBucket,
            ErrorCode::BucketExists => Code::BucketAlreadyExists,
            ErrorCode::BucketNotEmpty => Code::BucketNotEmpty,
            ErrorCode::PreconditionFailed => Code::PreconditionFailed,
            ErrorCode::Forbidden => Code::AccessDenied,
            ErrorCode::BodyBroken => Code::IncompleteBody,
            ErrorCode::TooSlow => Code::RequestTimeout,
            ErrorCode::TooLarge => Code::EntityTooLarge,
            ErrorCode::BadRange => Code::InvalidRange,
            ErrorCode::Full => Code::InsufficientStorage,
            ErrorCode::QuotaExceeded => Code::QuotaExceeded,
            ErrorCode::TooManyBuckets => Code::TooManyBuckets,
            ErrorCode::Busy => Code::SlowDown,
            ErrorCode::Unavailable | ErrorCode::DataUnavailable => Code::ServiceUnavailable,
            ErrorCode::Conflict => Code::OperationAborted,
            _ => Code::InternalError,
        },
    };
    match code {
        // Keep the default messages of these codes, because client programs compare the text.
        Code::NoSuchKey
        | Code::NoSuchBucket
        | Code::NoSuchUpload
        | Code::BucketAlreadyExists
        | Code::PreconditionFailed
        | Code::BucketNotEmpty
        | Code::AccessDenied => code.into(),
        _ => S3Error::new(code, with_advice(&error, error.prerequisite())),
    }
}

/// Converts the refusal of a change that concerns a move from another store, and adds its remedy.
fn refused_move(refusal: &MoveRefusal) -> S3Error {
    let (code, advice) = match refusal {
        MoveRefusal::NoSource(_) | MoveRefusal::NoMove => (
            Code::InvalidBucketState,
            "; `kvfs import --lazy` stores the source and begins the move",
        ),
        MoveRefusal::OtherSource(_) => (
            Code::InvalidBucketState,
            "; import from the address that `kvfs target list` shows for it",
        ),
        MoveRefusal::MovedIn => (Code::AccessDenied, "; import without --delete"),
        MoveRefusal::OldRelease(_) | MoveRefusal::SourceRules => (Code::InvalidBucketState, ""),
        MoveRefusal::Invalid(_) => (Code::InvalidArgument, ""),
        MoveRefusal::NotRemote => (Code::OperationAborted, ""),
        MoveRefusal::NotFetched => (Code::ServiceUnavailable, ""),
    };
    S3Error::new(code, format!("{refusal}{advice}"))
}

/// Converts the refusal of a conditional change. `If-Match` on a missing object gives `NoSuchKey`
/// and not `PreconditionFailed`, because SDKs could not otherwise tell that the object is missing.
fn refused_condition(error: ObjectError, when: &Precondition) -> S3Error {
    match error {
        ObjectError::Refused(Refusal::Precondition { etag: None }) if when.if_match.is_some() => {
            Code::NoSuchKey.into()
        }
        error => refused(error),
    }
}

/// Reserves a line in the audit log. Fails if that log is required and cannot be written.
pub(crate) fn reserve_audit_line(
    audit: Option<&Audit>,
    clock: &Arc<dyn Clock>,
) -> Result<Option<LogSlot>> {
    audit::reserve(audit, clock)
        .map_err(|error| S3Error::new(Code::ServiceUnavailable, error.to_string()))
}
