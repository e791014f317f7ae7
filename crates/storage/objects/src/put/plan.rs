//! Decides how a body is stored: whether it may be compressed, whether it gets copies or stripes,
//! and how many of those must be durable. Uploads, replicas, rewrites and fetches all get their
//! plan here.

use std::time::Duration;

use datapath::Spread;
use domain::chunking::ChunkMode;
use domain::form::{BodyLength, Form, Rule};
use domain::policy::Redundancy;
use domain::redundancy::COPIED_BYTES;
use domain::view::Health;
use domain::{BucketName, Scheme, packets};

use super::{Api, BodyRequest, Replication};
use crate::error::ObjectError;
use crate::fallback::Fallback;
use crate::service::Objects;

/// A body that replaces a fully redundant one needs all its shards durable. No client waits, so
/// slow disks get more time.
const SPREAD: Spread = Spread::Complete {
    within: Duration::from_secs(15),
};

/// What the request of a body does not say if that body replaces an existing one, or an original at
/// the source of a move.
#[derive(Clone, Copy)]
pub(crate) struct Rewriting {
    /// The rule of the bucket when the rewrite began.
    pub rule: Rule,
    /// The length of the old body, if it were not compressed.
    pub uncompressed_bytes: u64,
    /// Whether the bytes may be compressed. Otherwise they are stored as they are, because they may
    /// already be compressed or encrypted.
    pub may_compress: bool,
}

impl Rewriting {
    /// Returns the request for `length` bytes without encryption. It names the redundancy, so that
    /// stripes never fall back to copies.
    pub fn request(&self, bucket: &BucketName, length: u64) -> BodyRequest {
        let (keep, chunk_mode) = match self.rule.long {
            Form::Copies(copies) => (Redundancy::Copies(copies), None),
            Form::Stripes(scheme) => (Redundancy::Stripes(scheme), Some(ChunkMode::Fixed)),
        };
        BodyRequest {
            bucket: bucket.clone(),
            length: Some(length),
            keep,
            write_quorum: None,
            chunk_mode,
            encryption: None,
            hash: None,
            api: Api::S3,
        }
    }
}

/// How a body is stored.
pub(super) struct Plan {
    /// The length of the body, if it is compressed provided that it shrinks.
    pub compressible: Option<u64>,
    pub rule: Rule,
    /// The length to store without compression, or `u64::MAX` if no length was announced.
    pub uncompressed_bytes: u64,
    /// `None` if the body certainly gets copies.
    pub scheme: Option<Scheme>,
    pub replication: Replication,
    pub fallback: Fallback,
}

impl Objects {
    /// Decides how a body is stored, and fails if it cannot be stored like that. The `request` of
    /// an encrypted body is changed so that it describes the ciphertext.
    pub(super) async fn plan(
        &self,
        request: &mut BodyRequest,
        rewriting: Option<Rewriting>,
    ) -> Result<Plan, ObjectError> {
        let mut compressible = None;
        if rewriting.is_none_or(|rewriting| rewriting.may_compress) {
            compressible = self.compressible_length(request).await?;
        }
        if request.encryption.is_some() {
            request.length = request.length.map(packets::stored_length);
            request.hash = None;
            // Ciphertext never repeats, so content-defined chunking would find nothing to
            // deduplicate.
            request.chunk_mode = Some(ChunkMode::Fixed);
        }

        let policy = self.resolve_for(
            request.api,
            &request.bucket,
            request.keep,
            request.write_quorum,
        )?;
        let rule = rewriting.map_or(policy.rule(), |rewriting| rewriting.rule);
        let stored = request.length.unwrap_or(u64::MAX);
        let length = BodyLength {
            uncompressed: rewriting.map_or(stored, |rewriting| rewriting.uncompressed_bytes),
            stored,
        };

        let mut scheme = policy.scheme;
        let mut replication = Replication {
            copies: policy.copies,
            quorum: policy.quorum,
            domains: policy.quorum,
        };
        // If the store has chosen the scheme itself, a short body is written directly as copies. A
        // scheme that somebody has asked for must be possible, even for a short body.
        if let (Some(chosen), Form::Copies(_)) = (scheme, rule.form(length))
            && rule.small_bytes == COPIED_BYTES
        {
            let nodes = &self.view().nodes;
            let quorum = self.settings().possible(chosen.small_quorum(), nodes);
            replication = Replication::in_place_of(chosen, quorum);
            scheme = None;
        }

        let mut fallback = match scheme {
            Some(scheme) => {
                self.prepare_stripes(request, scheme, replication.quorum)
                    .await?
            }
            None => Fallback::default(),
        };
        if rewriting.is_some() {
            // The old body has its full redundancy, so all copies of the new one must be durable.
            let copies = scheme.map_or(replication.copies, Scheme::small_copies);
            let view = self.view();
            let takers = view.nodes.iter().filter(|node| node.site().is_some());
            let up = takers.filter(|node| node.health != Health::Down);
            let all = up.take(copies.into()).count() as u8;
            replication.quorum = replication.quorum.max(all);
            fallback.quorum = fallback.quorum.map(|quorum| quorum.max(all));
            fallback.spread = SPREAD;
        }
        Ok(Plan {
            compressible,
            rule,
            uncompressed_bytes: length.uncompressed,
            scheme,
            replication,
            fallback,
        })
    }
}
