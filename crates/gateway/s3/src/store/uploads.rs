//! Multipart uploads in a cluster.
//!
//! Whoever may put an object and knows the id of an upload can complete that upload. So the id must
//! not be guessable, and consists of the upload's position in the metadata log and a secret. The
//! secret is stored in the field for the request id, which an upload does not need otherwise.
//! A stored upload that has no secret keeps the position alone as its id.

use ::objects::ObjectError;
use api::Query;
use domain::change::guarded::BucketChange;
use domain::change::{Change, NewBody, Outcome, PutPart, Refusal};
use domain::encryption::{Encryption, Envelope};
use domain::record::ObjectName;
use domain::usage::Destination;
use domain::{LogPosition, codec};
use s3_wire::checksum::Algorithm;
use s3_wire::error::{Code, Result};
use subtle::ConstantTimeEq;

use super::attributes::{self, SECRET, StoredAttributes, StoredUpload, encode_checksum, id_of};
use super::objects::{new_version, stored, with_stored_tags};
use super::{Content, Opened, Reader, Store, refused, refused_condition, unexpected};
use crate::model::{
    Attributes, Completion, DecidedAt, Part, Stored, Summary, Upload, upload_place,
};

/// Returns the log position in an upload id.
pub(super) fn position(id: &str) -> Result<LogPosition> {
    upload_place(id).ok_or_else(|| Code::NoSuchUpload.into())
}

impl Store {
    /// Begins a multipart upload. Returns its id.
    pub async fn begin_upload(
        &self,
        name: &ObjectName,
        initiator: &str,
        checksum: Option<(Algorithm, bool)>,
        mut attributes: Attributes,
    ) -> Result<String> {
        attributes.request = Some(format!("{SECRET}-{:032x}", self.entropy.u128()));
        let decided_at = attributes.decided_at;
        let envelope = self.new_envelope(attributes.encryption.as_ref()).await?;
        let stored = StoredUpload {
            initiator: initiator.to_string(),
            checksum,
            attributes,
        };
        let mut encoded = codec::encode(&stored);
        if envelope.is_some() {
            codec::append(&envelope, &mut encoded);
        }
        let change = BucketChange::BeginUpload {
            name: name.clone(),
            attributes: encoded,
        };
        match self.commit(change, decided_at).await? {
            Outcome::Upload(at) => Ok(id_of(at, &stored.attributes)),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns an upload, or the error `NoSuchUpload` or `NoSuchBucket`.
    pub async fn upload(&self, name: &ObjectName, id: &str) -> Result<Upload> {
        let at = position(id)?;
        let row = self.query(Query::upload(name.clone(), at)).await?;
        let found = row.map(|row| attributes::upload(at, &row)).transpose()?;
        let found = found.filter(|upload| upload.id.as_bytes().ct_eq(id.as_bytes()).into());
        if found.is_none() {
            // The upload may have ended together with its bucket, since the caller has read that.
            self.bucket(&name.bucket).await?;
        }
        found.ok_or_else(|| Code::NoSuchUpload.into())
    }

    /// Returns the parts of an upload, in the order of their numbers.
    pub async fn parts(&self, name: &ObjectName, id: &str) -> Result<Vec<Part>> {
        // Look for the upload last. If it ended just before its parts were read, it would otherwise
        // seem to have none.
        let parts = self.query(Query::parts(position(id)?)).await?;
        self.upload(name, id).await?;
        parts.into_iter().map(attributes::part).collect()
    }

    /// Stores a part. It replaces one with the same number.
    pub async fn put_part(
        &self,
        name: &ObjectName,
        id: &str,
        number: u16,
        mut content: Content,
        encryption: Option<&Encryption>,
        decided_at: DecidedAt,
    ) -> Result<Part> {
        let upload = position(id)?;
        // Set a range where the part must not share the source's stored bytes, because a range is
        // always copied. A part can neither consist of parts nor be remote, so such a source is
        // copied. Encrypted bytes are copied too, so that each part has a salt of its own.
        if let Content::Copy { source, range } = &mut content
            && range.is_none()
            && (source.object.size == 0
                || encryption.is_some()
                || source.content.is_remote()
                || !source.content.parts().await?.is_empty())
        {
            *range = Some(0..source.object.size);
        }
        let put = |body: NewBody, size, summary: &Summary| {
            BucketChange::PutPart(PutPart {
                name: name.clone(),
                upload,
                number,
                body,
                size,
                etag: summary.etag.clone(),
                attributes: encode_checksum(&summary.checksum),
            })
            .guarded_by(decided_at)
        };
        let to = Destination::Part(name.clone(), upload, number);
        let (outcome, size, summary) = self.store_content(to, content, encryption, put).await?;
        let outcome = outcome.map_err(refused)?;
        let Outcome::Stored { created_ms, .. } = outcome else {
            return Err(unexpected(&outcome));
        };
        Ok(Part {
            number,
            size,
            etag: summary.etag,
            checksum: summary.checksum,
            modified_ms: created_ms,
        })
    }

    /// Writes a new version from parts, and ends the upload.
    pub async fn complete(&self, completion: Completion) -> Result<Stored> {
        let Completion {
            name,
            id,
            parts,
            summary,
            source,
            original_ms,
            replica,
            when,
            decided_at,
        } = completion;
        let mut upload = self.upload(&name, &id).await?;
        if let Some(attributes) = replica {
            upload.attributes = *attributes;
        }
        // Make the commit depend on the bucket settings that have authorized the completion, and
        // not on those from the start of the upload.
        upload.attributes.decided_at = decided_at;
        upload.attributes.source = source;
        upload.attributes.original_ms = original_ms;
        let found = self.query(Query::parts(position(&id)?)).await?;
        let mut chosen = Vec::with_capacity(parts.len());
        let mut size = 0;
        for (number, etag) in &parts {
            let row = found.binary_search_by_key(number, |(number, _)| *number);
            let row = row.ok().map(|at| &found[at].1);
            let row = row
                .filter(|row| row.etag == *etag)
                .ok_or(Code::InvalidPart)?;
            chosen.push((*number, row.body));
            size += row.size;
        }

        let body = NewBody::Parts {
            upload: position(&id)?,
            parts: chosen,
        };
        let body = body.in_envelope(upload.envelope.map(|envelope| Envelope {
            plain_bytes: size,
            ..envelope
        }));
        let put = new_version(
            &name,
            &upload.attributes,
            &summary,
            body,
            size,
            with_stored_tags(when.clone()),
        );
        let outcome = self.objects.commit(Change::Put(put)).await;
        // A part that was sent again meanwhile can still have the ETag that the client has named.
        if matches!(
            outcome,
            Err(ObjectError::Refused(Refusal::PartDiffers { .. }))
        ) && self.query(Query::parts(position(&id)?)).await? != found
        {
            return Err(Code::OperationAborted.into());
        }
        let outcome = outcome.map_err(|error| refused_condition(error, &when))?;
        stored(outcome, size, summary)
    }

    /// Returns the object that an upload has become, if it is still the current version. Clients
    /// repeat a completion if they did not get the response.
    pub async fn completed(&self, name: &ObjectName, id: &str) -> Result<Option<Opened>> {
        let opened = self.objects.open_version(name, None, None).await;
        let Some(opened) = opened.map_err(refused)?.version else {
            return Ok(None);
        };
        let object = attributes::object(opened.at, &opened.row)?;
        let upload = StoredAttributes::of(&opened.row)?.upload;
        if upload.is_none_or(|at| id_of(at, &object.attributes) != id) {
            return Ok(None);
        }
        let content = Reader(opened.reader);
        Ok(Some(Opened { object, content }))
    }

    /// Removes an upload and its parts.
    pub async fn abort(&self, name: &ObjectName, id: &str, decided_at: DecidedAt) -> Result<()> {
        let change = BucketChange::AbortUpload {
            name: name.clone(),
            upload: position(id)?,
        };
        self.commit(change, decided_at).await.map(drop)
    }
}
