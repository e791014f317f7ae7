//! The condition of a restore's copies and deletes: the key must not have changed since the plan.
//!
//! `If-Match` is not enough, because a write of the same bytes with other metadata keeps the ETag.
//! Only the steps of a plan have this condition, which is an extension of their request.

use domain::LogPosition;
use domain::record::ObjectName;
use s3_wire::error::{Code, Result};
use serde::{Deserialize, Serialize};

use crate::model::{Entry, ListRequest, Listed, VersionId};
use crate::service::context::RequestContext;
use crate::store::Store;

/// Identifies the state of a key's newest version or delete marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) struct Unchanged {
    pub version: VersionId,
    /// The position of its last change in the metadata log. It is `None` for an entry with an id of
    /// its own whose tags, ACL and lock have never changed.
    pub changed_at: Option<LogPosition>,
}

/// The newest version or delete marker of a key.
pub(in crate::service) struct Latest {
    pub state: Unchanged,
    pub is_marker: bool,
    /// The condition for a copy.
    pub changed_at: LogPosition,
    /// The condition for a delete.
    pub number: LogPosition,
}

impl Latest {
    /// Returns `None` if the key has no entry. It checks no permission.
    pub async fn of(store: &Store, name: &ObjectName) -> Result<Option<Self>> {
        let key = name.key.as_bytes();
        let query = ListRequest {
            what: Listed::Versions,
            prefix: key.into(),
            delimiter: Vec::new(),
            after: Vec::new(),
            after_place: None,
            limit: 1,
        };
        let page = store.browse(&name.bucket, &query).await?;
        let Some(entry) = page.entries.first().filter(|entry| entry.name() == key) else {
            return Ok(None);
        };
        let (version, number, origin) = match entry {
            Entry::Object { object, .. } => (object.version, object.number, object.origin),
            Entry::Marker {
                version,
                number,
                origin,
                ..
            } => (*version, *number, *origin),
            Entry::Upload { .. } | Entry::CommonPrefix(_) => return Ok(None),
        };
        let id_is_enough = version != VersionId::Null && origin.changed_at == origin.written_at;
        Ok(Some(Self {
            state: Unchanged {
                version,
                changed_at: (!id_is_enough).then_some(origin.changed_at),
            },
            is_marker: matches!(entry, Entry::Marker { .. }),
            changed_at: origin.changed_at,
            number: LogPosition(number),
        }))
    }

    /// Fails if the request has a condition that does not hold. Otherwise the commit must repeat
    /// the condition with the result.
    pub async fn expected_by(call: &RequestContext<'_>) -> Result<Option<Self>> {
        let Some(expected) = call.extensions.get::<Unchanged>() else {
            return Ok(None);
        };
        // Boxed, so that the future of an ordinary request stays small.
        match Box::pin(Self::of(call.store(), &call.object_name()?)).await? {
            Some(latest) if latest.state == *expected => Ok(Some(latest)),
            _ => Err(Code::PreconditionFailed.into()),
        }
    }
}
