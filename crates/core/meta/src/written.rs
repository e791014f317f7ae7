//! Commits chunks and stripes that a gateway has written: checks them, and adds their references
//! and replicas to the records.
//!
//! Only responses from the current disks of registered nodes are valid. The *incarnation* in a
//! response identifies the disk. A chunk needs as many valid responses as its write quorum. A
//! stripe of K data and M parity shards needs K + ⌈M/2⌉ shards on different nodes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use domain::change::{Refusal, WrittenChunk, WrittenStripe, WrittenUnits};
use domain::record::{RepairCause, ShardRow, UnitRow};
use domain::repair::ChunkHealth;
use domain::stripe::{ClassUnit, Unit, shards_on_distinct_nodes};
use domain::{ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, Scheme, StripeId};

use crate::machine::{CommandError, Machine};

/// The nodes that have confirmed a file, with their incarnations.
type Responses = Vec<(NodeId, Incarnation)>;

/// References to a chunk or stripe in one command.
struct Write {
    /// The initial record of the chunk or stripe, without references and replicas. It is used if no
    /// record exists yet.
    row: UnitRow,
    references: u64,
    /// The responses for each of its files.
    responses: Vec<Responses>,
}

impl Machine<'_> {
    /// Checks that every chunk of `written` may be referenced: enough nodes have confirmed it, and
    /// it does not contradict its record.
    pub fn check_chunks(
        &mut self,
        class: ClassId,
        written: &[WrittenChunk],
    ) -> Result<(), CommandError> {
        for write in written {
            let chunk = write.chunk.id;
            let counted = self.counting(&write.responses)?.len() as u8;
            let quorum = write.quorum.max(1);
            if counted < quorum {
                return Err(Refusal::QuorumShort {
                    chunk,
                    counted,
                    quorum,
                }
                .into());
            }

            let known = self.unit((class, Unit::Chunk(chunk)))?;
            let same = |row: &UnitRow| {
                (row.file_bytes, row.files[0].crc) == (write.chunk.length, write.chunk.crc)
            };
            if known.is_some_and(|row| !same(&row)) {
                return Err(Refusal::ChunkDiffers { chunk }.into());
            }
        }
        Ok(())
    }

    /// Checks that every stripe of `written` may be referenced: it is well formed, enough nodes
    /// have confirmed it, and it does not contradict its record.
    pub fn check_stripes(
        &mut self,
        class: ClassId,
        scheme: Scheme,
        written: &[WrittenStripe],
    ) -> Result<(), CommandError> {
        let mut met: BTreeMap<StripeId, &WrittenStripe> = BTreeMap::new();
        for write in written {
            let stripe = write.stripe.id;
            if let Some(why) = malformed(scheme, write) {
                return Err(Refusal::StripeMalformed { stripe, why }.into());
            }

            let mut holders = Vec::with_capacity(write.shards.len());
            for shard in &write.shards {
                holders.push(self.counting(&shard.responses)?.into_keys().collect());
            }
            let counted = shards_on_distinct_nodes(holders) as u16;
            let needed = scheme.min_ack() as u16;
            if counted < needed {
                return Err(Refusal::StripeShort {
                    stripe,
                    counted,
                    needed,
                }
                .into());
            }

            let twin = met.insert(stripe, write);
            let row = self.unit((class, Unit::Stripe(stripe)))?;
            let differs_from_twin =
                twin.is_some_and(|twin| !same_shards(write, twin.shard_bytes, crcs(twin)));
            let differs_from_row = row.is_some_and(|row| {
                let crcs = row.files.iter().map(|file| file.crc);
                !same_shards(write, row.file_bytes, crcs)
            });
            if differs_from_twin || differs_from_row {
                return Err(Refusal::StripeDiffers { stripe }.into());
            }
        }
        Ok(())
    }

    /// Adds one reference for each entry of `written`, and records the replicas. Call
    /// [`Self::check_chunks`] or [`Self::check_stripes`] first.
    pub fn reference(
        &mut self,
        class: ClassId,
        written: &WrittenUnits,
    ) -> Result<(), CommandError> {
        // Group equal chunks, so that each record is written once. An object often contains the
        // same chunk many times, for example zeros.
        let mut writes: BTreeMap<Unit, Write> = BTreeMap::new();
        for (unit, write) in self.writes(written) {
            match writes.entry(unit) {
                Entry::Vacant(entry) => {
                    entry.insert(write);
                }
                Entry::Occupied(mut entry) => entry.get_mut().merge(write),
            }
        }
        for (unit, write) in writes {
            self.reference_unit((class, unit), write)?;
        }
        Ok(())
    }

    fn reference_unit(&mut self, at: ClassUnit, write: Write) -> Result<(), CommandError> {
        let known = self.unit(at)?;
        let copies = write.row.copies;
        let mut row = known.clone().unwrap_or(write.row);
        row.count += write.references;
        row.zero_at = None;
        row.copies = row.copies.max(copies);
        for (file, responses) in row.files.iter_mut().zip(&write.responses) {
            self.record_replicas(file, responses)?;
        }
        self.drop_stale_replicas(&mut row)?;
        self.put_unit(at, known.as_ref(), row, RepairCause::ShortWrite)
    }

    /// Returns the valid responses: those of registered nodes in their current incarnation, one for
    /// each node.
    pub fn counting(
        &mut self,
        responses: &[(NodeId, Incarnation)],
    ) -> Result<BTreeMap<NodeId, Incarnation>, CommandError> {
        let layout = self.layout()?;
        let is_present = |(node, incarnation): &&(NodeId, Incarnation)| {
            let node = layout.node(*node);
            node.is_some_and(|node| node.incarnation == Some(*incarnation))
        };
        Ok(responses.iter().filter(is_present).copied().collect())
    }

    fn writes(&self, written: &WrittenUnits) -> Vec<(Unit, Write)> {
        let at = self.at;
        match written {
            WrittenUnits::Chunks(chunks) | WrittenUnits::Copies(_, chunks) => {
                chunks.iter().map(|chunk| of_chunk(chunk, at)).collect()
            }
            WrittenUnits::Stripes(scheme, stripes) => stripes
                .iter()
                .map(|stripe| of_stripe(*scheme, stripe, at))
                .collect(),
        }
    }
}

impl Write {
    fn merge(&mut self, other: Write) {
        self.references += other.references;
        self.row.copies = self.row.copies.max(other.row.copies);
        for (responses, more) in self.responses.iter_mut().zip(other.responses) {
            responses.extend(more);
        }
    }
}

fn of_chunk(write: &WrittenChunk, at: LogPosition) -> (Unit, Write) {
    let chunk = write.chunk;
    let row = UnitRow {
        scheme: None,
        copies: write.copies,
        file_bytes: chunk.length,
        count: 0,
        zero_at: None,
        replicas_changed_at: at,
        chunk_health: ChunkHealth::default(),
        files: vec![nowhere(chunk.id, chunk.crc)],
    };
    let responses = vec![write.responses.clone()];
    let references = 1;
    let write = Write {
        row,
        references,
        responses,
    };
    (Unit::Chunk(chunk.id), write)
}

fn of_stripe(scheme: Scheme, write: &WrittenStripe, at: LogPosition) -> (Unit, Write) {
    let shards = write.shards.iter();
    let row = UnitRow {
        scheme: Some(scheme),
        copies: scheme.shards() as u8,
        file_bytes: write.shard_bytes,
        count: 0,
        zero_at: None,
        replicas_changed_at: at,
        chunk_health: ChunkHealth::default(),
        files: shards
            .clone()
            .map(|shard| nowhere(shard.id, shard.crc))
            .collect(),
    };
    let responses = shards.map(|shard| shard.responses.clone()).collect();
    let references = 1;
    let unit = Unit::Stripe(write.stripe.id);
    let write = Write {
        row,
        references,
        responses,
    };
    (unit, write)
}

fn nowhere(id: ChunkId, crc: Crc32c) -> ShardRow {
    let replicas = Vec::new();
    ShardRow { id, crc, replicas }
}

fn malformed(scheme: Scheme, write: &WrittenStripe) -> Option<String> {
    let shards = write.shards.len();
    if shards != scheme.shards() {
        return Some(format!(
            "has {shards} shards, and a stripe of {scheme} has {}",
            scheme.shards()
        ));
    }

    let available = scheme.data() as u64 * u64::from(write.shard_bytes);
    let length = u64::from(write.stripe.length);
    if length == 0 || length > available {
        return Some(format!(
            "has {length} bytes, and 1 to {available} fit into its shards"
        ));
    }

    let id = StripeId::of(scheme, write.shards.iter().map(|shard| &shard.id));
    (id != write.stripe.id).then(|| format!("is not the stripe of its shards, which is {id}"))
}

fn crcs(write: &WrittenStripe) -> impl Iterator<Item = Crc32c> {
    write.shards.iter().map(|shard| shard.crc)
}

fn same_shards(
    write: &WrittenStripe,
    shard_bytes: u32,
    known: impl Iterator<Item = Crc32c>,
) -> bool {
    write.shard_bytes == shard_bytes && crcs(write).eq(known)
}
