//! Restores the lost chunks and stripes of an object from a copy of its original bytes.
//!
//! This is called *healing*. A *body* is the stored content of an object or of one of its parts,
//! and a *unit* is one of its chunks or stripes.
//!
//! The metadata outlives a disk. It still has the hash and the length of each lost chunk, and says
//! how the body was compressed and encrypted. So the gateway can repeat the original put: it
//! compresses the bytes, encrypts them with the same salt, and cuts them at the same offsets. A
//! result with the recorded hash is the lost chunk, and is written and recorded as in a repair.
//!
//! **Guarantees:** only units that are recorded as lost are written, and only if their SHA-256 is
//! the recorded one, so the source of the bytes need not be trusted. No version and no body
//! changes. Therefore object locks stay in force, and all other objects and old versions that share
//! the chunks become readable too.
//!
//! Encrypting different bytes with the same salt reuses the body's nonces, which would break
//! AES-GCM if that ciphertext were ever stored. It never is, because the hash of each chunk or
//! stripe is checked before it is written.
//!
//! **Limit:** a compressed body can be healed only as long as zstd produces the same frames as at
//! the original put.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use api::Query;
use api::damage::{Damage, DamageQuery, LostUnit};
use bytes::Bytes;
use datapath::{KeepAlive, Spread, StripeWrite, WriteRequest, compute};
use domain::change::{Change, LateReplica, ShardAt};
use domain::encryption::{Envelope, Parent};
use domain::located::LocatedExtent;
use domain::stripe::Unit;
use domain::version::PartRef;
use domain::view::Health;
use domain::{Incarnation, NodeId, Scheme};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use platform::pages::Gathered;
use tokio::time::timeout;

use super::ObjectReader;
use crate::compression::{BodyForm, compress_again};
use crate::encryption::{BodyKey, KeyError, encrypt};
use crate::error::{BodyError, ObjectError};
use crate::incoming::{Frames, Incoming};
use crate::service::Objects;

/// Whether an object can be read, as far as the metadata tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContentState {
    /// All of it can be read.
    Readable,
    /// Nothing is lost, but some of it is on disks that are down.
    Unavailable,
    /// The object's bytes exist, but the KMS key that decrypts them cannot be used.
    NoKey(KeyError),
    /// Some of it is recorded as lost. [`ObjectReader::heal`] needs these bytes of the object,
    /// which are its first damaged part, or all of it if it has no parts.
    Lost(Range<u64>),
}

/// The result of [`ObjectReader::heal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Healing {
    /// The bytes were right, or were not needed. The whole object has this state now.
    Accepted(ContentState),
    /// The bytes do not have the hash of a lost chunk or stripe, which therefore stays lost.
    Differs,
}

/// A chunk or stripe in a body.
struct BodyUnit {
    unit: Unit,
    /// The number of bytes of the body in it.
    length: usize,
    /// The scheme of a stripe, and the length of each shard.
    coding: Option<(Scheme, u32)>,
}

/// The nodes that have confirmed each shard of a stripe, or a chunk as its only shard.
type Responses = Vec<Vec<(NodeId, Incarnation)>>;

impl ObjectReader {
    /// Returns whether the object can be read. This reads no bytes, so it misses a damaged file
    /// that neither a reader nor a check has found yet.
    pub fn state(&self) -> BoxFuture<'_, Result<ContentState, ObjectError>> {
        Box::pin(self.state_from(0))
    }

    /// Restores the lost units of one part. `bytes` must be the range of the object that
    /// [`ContentState::Lost`] has named.
    pub fn heal(
        &self,
        range: Range<u64>,
        bytes: BoxStream<'static, Result<Bytes, String>>,
    ) -> BoxFuture<'_, Result<Healing, ObjectError>> {
        Box::pin(async move {
            let size = self.found.row.size;
            let index = if range.is_empty() {
                None
            } else if self.has_parts() {
                self.part_list().await?.index_of(&range)
            } else {
                (range == (0..size)).then_some(0)
            };
            let index = index.ok_or(ObjectError::Range { size })?;

            // The part may have been healed meanwhile, through a version that shares its chunks.
            let lost = match self.damage(index).await? {
                Damage::Lost { part, units } if part == index => units,
                _ => Vec::new(),
            };
            let mut bytes = bytes.map_err(BodyError::from).fuse();
            if !self.heal_part(index, lost, &mut bytes).await? {
                return Ok(Healing::Differs);
            }

            // Check the earlier parts only when no later part is lost. Otherwise an object with
            // thousands of parts would be scanned from the start after each healed part.
            let mut state = self.state_from(index).await?;
            if index > 0 && !matches!(state, ContentState::Lost(_)) {
                state = self.state_from(0).await?;
            }
            Ok(Healing::Accepted(state))
        })
    }

    async fn state_from(&self, first_part: usize) -> Result<ContentState, ObjectError> {
        match self.damage(first_part).await? {
            Damage::Readable => self.state_of_keys().await,
            Damage::Unavailable => Ok(ContentState::Unavailable),
            Damage::Lost { part, .. } => {
                let range = self.part_list().await?.range_of(part);
                Ok(ContentState::Lost(range.unwrap_or(0..self.found.row.size)))
            }
        }
    }

    async fn damage(&self, first_part: usize) -> Result<Damage, ObjectError> {
        if self.found.row.size == 0 {
            return Ok(Damage::Readable);
        }

        if self.remote().is_some_and(|remote| remote.loss.is_some()) {
            return Ok(Damage::Unavailable);
        }
        let view = self.objects.view();
        let down = view.nodes.iter().filter(|node| node.health == Health::Down);
        let wanted = DamageQuery {
            body: self.found.row.body,
            first_part,
            down: down.map(|node| node.id).collect(),
        };
        self.objects.query(Query::damage(wanted)).await
    }

    /// Returns the state of an object whose stored bytes can be read.
    async fn state_of_keys(&self) -> Result<ContentState, ObjectError> {
        let Some(whole) = self.envelope() else {
            return Ok(ContentState::Readable);
        };
        let list = self.part_list().await?;
        let mut envelopes: Vec<&Envelope> = list.envelopes.iter().collect();
        envelopes.push(whole);
        envelopes.retain(|envelope| matches!(envelope.parent, Parent::Named { .. }));
        envelopes.dedup_by(|one, other| one.parent == other.parent);

        for envelope in envelopes {
            match self.objects.parent_key(envelope, None).await {
                Ok(_) => {}
                Err(ObjectError::Key(error)) => return Ok(ContentState::NoKey(error)),
                Err(error) => return Err(error),
            }
        }
        Ok(ContentState::Readable)
    }

    /// Compresses and encrypts the `original` bytes of a part as its put has done, and restores the
    /// `lost` units from the result. Returns whether all of them matched their recorded hashes.
    async fn heal_part(
        &self,
        index: usize,
        lost: Vec<LostUnit>,
        original: Frames<'_>,
    ) -> Result<bool, ObjectError> {
        let objects = &self.objects;
        let list = self.part_list().await?;
        let body = self.stored_bodies().await?.swap_remove(index);
        let mut envelope = self.envelope();
        let mut compressed = self.found.compressed;
        if self.has_parts() {
            envelope = list.envelopes.get(index);
            compressed = match list.forms(index..index + 1)[..] {
                [BodyForm::Compressed(compressed)] => Some(compressed),
                _ => None,
            };
        }

        let mut stored = match compressed {
            None => original.boxed(),
            Some(compressed) => {
                let memory = &objects.inner.frame_memory;
                let original = objects.incoming(original);
                compress_again(original, compressed.original_bytes, memory).await?
            }
        };
        if let Some(envelope) = envelope {
            let parent = objects.parent_key(envelope, None).await?;
            let key = BodyKey::derive(&parent, &envelope.salt);
            stored = encrypt(key, stored).boxed();
        }

        let mut stored = stored.fuse();
        let mut incoming = objects.incoming(&mut stored);
        // If the body is compressed, the compressor already checks that the sender is fast enough.
        incoming.checks_pace = compressed.is_none();
        objects.restore_units(&body, lost, &mut incoming).await
    }
}

impl Objects {
    fn incoming<'a>(&self, bytes: Frames<'a>) -> Incoming<'a> {
        let memory = self.inner.memory.clone();
        Incoming::new(bytes, self.settings().stall_timeout, memory)
    }

    /// Cuts the stored bytes of a body at the recorded offsets, and restores the `lost` units.
    /// Returns `false` at the first unit with a wrong length or hash.
    async fn restore_units(
        &self,
        body: &PartRef,
        lost: Vec<LostUnit>,
        stored: &mut Incoming<'_>,
    ) -> Result<bool, ObjectError> {
        let mut lost = BTreeMap::from_iter(lost.into_iter().map(|lost| (lost.unit, lost)));
        let mut received = 0;
        let mut extent = 0;
        while received < body.size {
            let found = self.retrying(|| self.inner.meta.extent(body.body, extent));
            for body_unit in ranges(found.await?.located) {
                let Some((bytes, reservation)) =
                    self.receive_unit(&body_unit, body, stored).await?
                else {
                    return Ok(false);
                };
                received += body_unit.length as u64;
                if let Some(lost) = lost.remove(&body_unit.unit)
                    && !self
                        .restore_unit(lost, &body_unit, bytes, reservation)
                        .await?
                {
                    return Ok(false);
                }
            }
            extent += 1;
        }
        stored.must_be_over().await?;
        Ok(true)
    }

    /// Receives a chunk or stripe into memory of the budget. Returns `None` if the bytes end too
    /// early.
    async fn receive_unit(
        &self,
        body_unit: &BodyUnit,
        body: &PartRef,
        stored: &mut Incoming<'_>,
    ) -> Result<Option<(Gathered, KeepAlive)>, ObjectError> {
        let with_parity = match body_unit.coding {
            Some((scheme, shard_bytes)) => scheme.shards() * shard_bytes as usize,
            None => body_unit.length,
        };
        let limit = self.settings().stall_timeout;
        let busy = |_| ObjectError::Busy {
            waited_s: limit.as_secs(),
        };

        let reservation = self.inner.memory.upload(with_parity, Some(body.size));
        let mut reservation = timeout(limit, reservation).await.map_err(busy)?;
        let bytes = stored.next_run(body_unit.length, &mut reservation).await?;
        let Some(bytes) = bytes.filter(|bytes| bytes.len() == body_unit.length) else {
            return Ok(None);
        };
        reservation.cover(with_parity).await;
        let kept = timeout(limit, reservation.keep(with_parity))
            .await
            .map_err(busy)?;
        let kept: KeepAlive = Arc::new(kept);
        Ok(Some((bytes, kept)))
    }

    /// Writes a unit to its nodes, and records the new copies in the metadata. Returns `false`, and
    /// writes nothing, if the unit's hash is wrong.
    async fn restore_unit(
        &self,
        lost: LostUnit,
        body_unit: &BodyUnit,
        bytes: Gathered,
        reservation: KeepAlive,
    ) -> Result<bool, ObjectError> {
        // Until the new files are recorded, only this guard keeps garbage collection from deleting
        // them.
        let guard = Arc::new(self.begin()?);
        let written = self.write_if_equal(lost, body_unit, bytes, reservation, guard.clone());
        let Some(responses) = written.await? else {
            return Ok(false);
        };

        let LostUnit { class, unit, .. } = lost;
        let mut late = Vec::new();
        for (index, nodes) in (0..=u8::MAX).zip(responses) {
            late.extend(nodes.into_iter().map(|(node, incarnation)| LateReplica {
                shard: ShardAt { class, unit, index },
                node,
                incarnation,
            }));
        }
        self.change(&guard, Change::Confirm { late }).await?;
        Ok(true)
    }

    async fn write_if_equal(
        &self,
        lost: LostUnit,
        body_unit: &BodyUnit,
        bytes: Gathered,
        reservation: KeepAlive,
        hold: KeepAlive,
    ) -> Result<Option<Responses>, ObjectError> {
        let nodes = &self.inner.nodes;
        let Some((scheme, shard_bytes)) = body_unit.coding else {
            let bytes = bytes.finish();
            let chunk = compute::describe(bytes.clone(), None).await;
            if Unit::Chunk(chunk.id) != lost.unit {
                return Ok(None);
            }
            // Use a quorum of 1, because one copy is better than none. A later repair adds the
            // copies that this write has missed.
            let request = WriteRequest {
                chunk,
                class: lost.class,
                bytes,
                copies: lost.copies,
                quorum: 1,
                domains: 1,
                reservation,
                hold,
            };
            let written = nodes.write(request, &self.inner.late).await?;
            return Ok(Some(vec![written.responses]));
        };

        let stripe = nodes.cut_stripe(scheme, bytes, shard_bytes).await?;
        if Unit::Stripe(stripe.stripe.id) != lost.unit {
            return Ok(None);
        }
        let request = StripeWrite {
            stripe,
            class: lost.class,
            spread: Spread::IfPossible,
            reservation,
            hold,
        };
        let written = nodes.write_stripe(request, &self.inner.late).await?;
        let shards = written.shards.into_iter();
        Ok(Some(shards.map(|shard| shard.responses).collect()))
    }
}

fn ranges(extent: LocatedExtent) -> Vec<BodyUnit> {
    match extent {
        LocatedExtent::Chunks(chunks) => {
            let ranges = chunks.into_iter().map(|located| BodyUnit {
                unit: Unit::Chunk(located.chunk.id),
                length: located.chunk.length as usize,
                coding: None,
            });
            ranges.collect()
        }
        LocatedExtent::Stripes(stripes) => {
            let ranges = stripes.into_iter().map(|located| BodyUnit {
                unit: Unit::Stripe(located.stripe.id),
                length: located.stripe.length as usize,
                coding: Some((located.scheme, located.shard_bytes)),
            });
            ranges.collect()
        }
    }
}
