//! Builds and parses the row keys of the tables. Keys are encoded so that their byte order is the
//! order in which scans need the rows.
//!
//! Numbers are big-endian. A string that is followed by other fields is escaped (00 → 00 FF) and
//! terminated with 00 00, so it cannot be confused with a longer string, and the sort order is
//! preserved. Version numbers are stored with their bits inverted, so the newest comes first.
//!
//! The constants are keys and prefixes in the table `cluster`, which holds all rows that need no
//! table of their own.
//!
//! A *body* is the content of an object version: a list of chunks or stripes, in sections called
//! *extents*. A *feed* is the numbered list of a bucket's changes, and a *cursor* is a reader's
//! position in it. A *level* says which features a release supports. A *lease* is a gateway's
//! permission to commit.

use domain::author::{Author, AuthorId};
use domain::feed::Reader;
use domain::moving::SourceVersion;
use domain::record::ObjectName;
use domain::repair::Rank;
use domain::stripe::Unit;
use domain::version::tombstone::RemovedBy;
use domain::{BucketName, ChunkId, ClassId, Incarnation, LogPosition, NodeId, ObjectKey, StripeId};

use crate::command::Garbage;

/// The key of the one cluster row.
pub const CLUSTER: &[u8] = b"cluster";

/// The key of the row with the totals of the store, such as its number of objects and bytes.
pub const TOTALS: &[u8] = b"totals";

/// The key of the sums over all compressed bodies.
pub const COMPRESSION_TOTALS: &[u8] = b"compression-totals";

/// The key of the progress of the scan that checks whether each chunk and stripe is on the right
/// nodes.
pub const PLACEMENT_SCAN: &[u8] = b"placement-scan";

/// The key of the progress of the pass that verifies all files.
pub const SCRUB: &[u8] = b"scrub";

/// The key of the position at which the Raft members continue to compare their rows.
pub const HASH_CURSOR: &[u8] = b"hash-cursor";

/// The key of the result of the last restore test.
pub const RESTORE_TEST: &[u8] = b"rehearsal";
/// The key of the state of the backups at other sites.
pub const OFFSITE: &[u8] = b"offsite";
/// The key of the records that describe where each backup at another site is stored.
pub const OFFSITE_TARGETS: &[u8] = b"offsite-targets";

/// The key of the highest [`Command::level`](crate::Command::level) in the log so far.
pub const LEVEL: &[u8] = b"level";

/// The key of the level that gateways need for a lease.
pub const GATEWAY_LEVEL: &[u8] = b"gateway-level";

/// The key of the maximum number of buckets of an account, if the operator has set it.
pub const BUCKET_LIMIT: &[u8] = b"bucket-limit";

/// The key of all past offsets between the wall clock and the cluster's monotonic clock (see
/// [`domain::clock_history`]).
pub const CLOCK_OFFSETS: &[u8] = b"clock-offsets";

/// The key of the latest offset of the wall clock. Each log entry is compared with that offset to
/// detect jumps.
pub const CLOCK_OFFSET: &[u8] = b"clock-offset";

/// The key of the list of metadata backups on the data nodes.
pub const BACKUPS: &[u8] = b"backups";

/// Key of the list of backups from which the tables were restored.
pub const ANCESTORS: &[u8] = b"ancestors";

/// The key of the list of recoveries (restarts of the cluster after the loss of a majority) that
/// these tables have gone through.
pub const SUCCESSIONS: &[u8] = b"successions";

/// The key of the newest Raft log segments that were added to the metadata backups.
pub const LOG_HEAD: &[u8] = b"backup-log";
/// The prefix of the rows of the backup log's segments.
pub const LOG_SEGMENTS: &[u8] = b"backup-log/";
/// The key of the nodes that have changed since the repair plans of all records were last computed.
pub const CHANGED_NODES: &[u8] = b"changed-nodes";
/// The prefix of the progress rows of buckets that are being rewritten with another redundancy.
pub const REWRITES: &[u8] = b"rewrite/";
/// The prefix of the rows that mark a bucket's rewrite as compressing. Each has the rewrite's id.
pub const COMPRESSING_REWRITES: &[u8] = b"compressing-rewrite/";

/// The prefix of the rows of forks (copies of buckets), by the name of the new bucket.
pub const FORKS: &[u8] = b"fork/";

/// The prefix of the extents that have full copies and wait for their conversion to stripes, by
/// body and index.
pub const UNCONVERTED: &[u8] = b"unconverted/";

/// The key of the totals over all extents that wait for their conversion.
pub const UNCONVERTED_SUM: &[u8] = b"unconverted";

/// The prefix of the bodies that keep full copies alive after their conversion to stripes.
pub const KEPT_COPIES: &[u8] = b"kept-copies/";
/// The key of the number of the newest event.
pub const EVENTS: &[u8] = b"events";

/// The key of the list of event numbers that are kept because they concern the cluster itself.
pub const CLUSTER_EVENTS: &[u8] = b"cluster-events";
/// The key of the list of event numbers that are kept because they concern administration.
pub const ADMINISTRATION_EVENTS: &[u8] = b"administration-events";
/// The key of the list of event numbers that are kept because they concern access keys and
/// identities.
pub const IDENTITY_EVENTS: &[u8] = b"identity-events";

/// The key of the number of authors.
pub const AUTHOR_COUNT: &[u8] = b"author-count";

/// The prefix of the rows of moves from other stores, by bucket.
pub const MOVES: &[u8] = b"move/";

/// The key of the writable bytes that each node had when the first move began.
pub const MOVE_SPACE: &[u8] = b"move-space";

/// The prefix of the marks of buckets whose source may have been freed, by bucket.
pub const MOVED_IN: &[u8] = b"moved-in/";

/// The prefix of the moves that have ended, and whose originals still have rows.
pub const ENDED_MOVES: &[u8] = b"ended-move/";

/// The placeholder for the node in the key of a shard that is on no node yet. Real nodes have lower
/// numbers.
pub const NOWHERE: NodeId = NodeId(u32::MAX);

/// Returns the key of a bucket's row, which is its name.
pub fn bucket(name: &BucketName) -> Vec<u8> {
    name.as_str().as_bytes().to_vec()
}

/// Returns the prefix of all versions of all keys in a bucket.
pub fn objects_of(bucket: &BucketName) -> Vec<u8> {
    let mut key = Vec::with_capacity(80);
    escape(bucket.as_str().as_bytes(), &mut key);
    key.extend([0, 0]);
    key
}

/// Returns the prefix of all versions of the keys that begin with `prefix`.
pub fn objects_with_prefix(bucket: &BucketName, prefix: &[u8]) -> Vec<u8> {
    let mut key = objects_of(bucket);
    escape(prefix, &mut key);
    key
}

/// Returns the prefix of all versions of one object.
pub fn versions_of(bucket: &BucketName, key: &[u8]) -> Vec<u8> {
    let mut row = objects_with_prefix(bucket, key);
    row.extend([0, 0]);
    row
}

/// One version of an object.
pub fn object(name: &ObjectName, version: LogPosition) -> Vec<u8> {
    let mut key = versions_of(&name.bucket, name.key.as_bytes());
    key.extend((!version.0).to_be_bytes());
    key
}

/// Parses the rest of a row key after the prefix [`objects_of`] into the object key and the
/// version. `None` if it is malformed.
pub fn parse_object(rest: &[u8]) -> Option<(Vec<u8>, LogPosition)> {
    let mut key = Vec::with_capacity(rest.len());
    let mut at = 0;
    loop {
        match rest.get(at..)? {
            [0, 0, version @ ..] => {
                return Some((
                    key,
                    LogPosition(!u64::from_be_bytes(version.try_into().ok()?)),
                ));
            }
            [0, 0xff, ..] => {
                key.push(0);
                at += 2;
            }
            [0, ..] | [] => return None,
            [byte, ..] => {
                key.push(*byte);
                at += 1;
            }
        }
    }
}

/// Returns the name and version in an [`object`] key.
pub fn parse_name(key: &[u8]) -> Option<(ObjectName, LogPosition)> {
    let end = key.windows(2).position(|two| two == [0, 0])?;
    let bucket = BucketName::parse(std::str::from_utf8(&key[..end]).ok()?).ok()?;
    let (key, version) = parse_object(&key[end + 2..])?;
    let key = ObjectKey::parse(&key).ok()?;
    Some((ObjectName { bucket, key }, version))
}

/// The settings of a bucket that the state machine interprets.
pub fn bucket_info(name: &BucketName) -> Vec<u8> {
    bucket(name)
}

/// All other settings of a bucket. They have a separate row, so that the row of [`bucket_info`],
/// which each put reads, stays small.
pub fn bucket_attributes(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), &[0]].concat()
}

/// The object lock of a bucket that has one.
pub fn bucket_lock(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), &[0, 1]].concat()
}

/// The default encryption of a bucket that has one.
pub fn bucket_encryption(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), &[0, 2]].concat()
}

/// The hybrid logical clock from which a replicated bucket takes its version numbers.
pub fn bucket_clock(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), b"\0clock"].concat()
}

/// The number of changes that a bucket has received from other sites.
pub fn arrivals(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), b"\0arrivals"].concat()
}

/// The other sites that send changes to a bucket.
pub fn senders(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), b"\0senders"].concat()
}

/// A multipart upload. The uploads of one object sort in the order in which they began.
pub fn upload(name: &ObjectName, id: LogPosition) -> Vec<u8> {
    let mut key = versions_of(&name.bucket, name.key.as_bytes());
    key.extend(id.0.to_be_bytes());
    key
}

/// Parses the rest of a row key after the prefix [`objects_of`] into the object key and the id of
/// the upload.
pub fn parse_upload(rest: &[u8]) -> Option<(Vec<u8>, LogPosition)> {
    let (key, complement) = parse_object(rest)?;
    Some((key, LogPosition(!complement.0)))
}

/// A part of an upload.
pub fn part(upload: LogPosition, number: u16) -> Vec<u8> {
    [&upload.0.to_be_bytes()[..], &number.to_be_bytes()].concat()
}

/// Returns the number of a part from its key.
pub fn parse_part(key: &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(key.get(8..)?.try_into().ok()?))
}

/// A row named by a log position: bodies and leases.
pub fn position(id: LogPosition) -> Vec<u8> {
    id.0.to_be_bytes().to_vec()
}

/// The row of an author, by its id.
pub fn author(id: AuthorId) -> Vec<u8> {
    [&b"author/"[..], &id.0.to_be_bytes()].concat()
}

/// The row with the number of an account's users and roles among the authors.
pub fn author_count_of(account: &str) -> Vec<u8> {
    [AUTHOR_COUNT, &b"/"[..], account.as_bytes()].concat()
}

/// The row with the id of an author.
pub fn author_id(author: &Author) -> Vec<u8> {
    let mut key = Vec::with_capacity(128);
    key.extend(b"author-id/");
    domain::codec::append(author, &mut key);
    key
}

/// A segment of the backup log, by its last log index.
pub fn log_segment(last: u64) -> Vec<u8> {
    [LOG_SEGMENTS, &last.to_be_bytes()].concat()
}

/// The rewrite of a bucket.
pub fn rewrite(name: &BucketName) -> Vec<u8> {
    [REWRITES, name.as_str().as_bytes()].concat()
}

/// The mark that the rewrite of a bucket compresses.
pub fn compressing_rewrite(name: &BucketName) -> Vec<u8> {
    [COMPRESSING_REWRITES, name.as_str().as_bytes()].concat()
}

/// The fork that creates a bucket.
pub fn fork(target: &BucketName) -> Vec<u8> {
    [FORKS, target.as_str().as_bytes()].concat()
}

/// The move of a bucket from another store.
pub fn bucket_move(name: &BucketName) -> Vec<u8> {
    [MOVES, name.as_str().as_bytes()].concat()
}

/// The mark that a bucket has moved in.
pub fn moved_in(name: &BucketName) -> Vec<u8> {
    [MOVED_IN, name.as_str().as_bytes()].concat()
}

/// A move that has ended, by its id.
pub fn ended_move(move_id: LogPosition) -> Vec<u8> {
    [ENDED_MOVES, &move_id.0.to_be_bytes()].concat()
}

/// Returns the prefix of the rows of a move's remote bodies.
pub fn remote_bodies_of(move_id: LogPosition) -> Vec<u8> {
    [&b"remote/"[..], &move_id.0.to_be_bytes()].concat()
}

/// The row that names the original of a remote body.
pub fn remote_body(move_id: LogPosition, body: LogPosition) -> Vec<u8> {
    [remote_bodies_of(move_id), position(body)].concat()
}

/// Returns the prefix of the list of a move's remote bodies whose originals the source lacks.
pub fn lost_bodies_of(move_id: LogPosition) -> Vec<u8> {
    [&b"remote-lost/"[..], &move_id.0.to_be_bytes()].concat()
}

/// An entry in the list of [`lost_bodies_of`].
pub fn lost_body(move_id: LogPosition, body: LogPosition) -> Vec<u8> {
    [lost_bodies_of(move_id), position(body)].concat()
}

/// Returns the prefix of the rows of a move's originals, which are the versions in its source.
pub fn originals_of(move_id: LogPosition) -> Vec<u8> {
    [&b"original/"[..], &move_id.0.to_be_bytes()].concat()
}

/// An original, by its key, its version id and its ETag.
pub fn original(move_id: LogPosition, version: &SourceVersion) -> Vec<u8> {
    let mut key = originals_of(move_id);
    for text in [
        version.key.as_str(),
        version.listed_id(),
        version.etag.as_str(),
    ] {
        escape(text.as_bytes(), &mut key);
        key.extend([0, 0]);
    }
    key
}

/// Returns the prefix of the rows of [`import_removal`] in a move.
pub fn import_removals_of(move_id: LogPosition) -> Vec<u8> {
    [&b"import-removal/"[..], &move_id.0.to_be_bytes()].concat()
}

/// The log position at which an import has last removed a version with this key.
pub fn import_removal(move_id: LogPosition, key: &[u8]) -> Vec<u8> {
    [import_removals_of(move_id).as_slice(), key].concat()
}

/// Returns the key of the time at which the feed of a bucket was last switched off.
pub fn feed_end(bucket: &BucketName) -> Vec<u8> {
    format!("feed-end/{bucket}").into_bytes()
}

/// The prefix of the progress rows of all replication rules.
pub const REPLICATION: &str = "replication/";

/// The progress of a replication rule. With an empty `target`, the prefix of a bucket's rules.
pub fn replication(bucket: &BucketName, target: &str) -> Vec<u8> {
    format!("{REPLICATION}{bucket}/{target}").into_bytes()
}

/// The record that a replication rule could not copy the object `key`. With an empty `key`, the
/// prefix of all such records of the rule.
pub fn replication_failure(bucket: &BucketName, target: &str, key: &[u8]) -> Vec<u8> {
    [
        format!("replication-failure/{bucket}/{target}/").as_bytes(),
        key,
    ]
    .concat()
}

/// The details of a replication rule. With an empty `target`, the prefix of a bucket's rules.
pub fn rule_details(bucket: &BucketName, target: &str) -> Vec<u8> {
    format!("replication-details/{bucket}/{target}").into_bytes()
}

/// The key of the record that the store was rolled back to a restore point of a backup.
pub const ROLLBACK: &[u8] = b"rollback";

/// The key of the row that `SiteStep::NoteOutdatedSender` writes.
pub const OUTDATED_SENDER: &[u8] = b"outdated-sender";

/// Converts the row key of a version, or a prefix of such keys, to the key or prefix of the
/// tombstones, which record that a replicated bucket has removed a version.
pub fn tombstones(versions: &[u8]) -> Vec<u8> {
    [b"tombstone/", versions].concat()
}

/// The tombstone of a version.
pub fn tombstone(name: &ObjectName, version: LogPosition) -> Vec<u8> {
    tombstones(&object(name, version))
}

/// The entry at index `place` in the queue that orders tombstones by age. Deletes by clients and by
/// lifecycle rules have separate queues. With `None`, the row that stores the queue's head and
/// tail.
pub fn tombstone_queue(by: RemovedBy, place: Option<u64>) -> Vec<u8> {
    let mut key = match by {
        RemovedBy::Client => b"tombstones-of-clients".to_vec(),
        RemovedBy::Lifecycle => b"tombstones-of-rules".to_vec(),
    };
    key.extend(place.map(u64::to_be_bytes).into_iter().flatten());
    key
}

/// The summary of all tombstones of a bucket.
pub fn tombstone_summary(name: &BucketName) -> Vec<u8> {
    [name.as_str().as_bytes(), b"\0tombstones"].concat()
}

/// The numbers of delete markers and uploads in a bucket with a quota.
pub fn unsized_rows(name: &BucketName) -> Vec<u8> {
    [b"unsized/", name.as_str().as_bytes()].concat()
}

/// The row of a feed that is switched off. The same bytes are the prefix of a feed's changes,
/// whether or not the feed is switched off.
pub fn closed_feed(name: &BucketName, id: LogPosition) -> Vec<u8> {
    [name.as_str().as_bytes(), &[0], &id.0.to_be_bytes()].concat()
}

/// The record that change `number` of a feed keeps a replaced body. The [`pair`] of the feed and
/// the body is its prefix.
pub fn kept_body(feed: LogPosition, body: LogPosition, number: u64) -> Vec<u8> {
    [&pair(feed, body.0)[..], &number.to_be_bytes()].concat()
}

/// A change in a feed.
pub fn change(name: &BucketName, feed: LogPosition, number: u64) -> Vec<u8> {
    let mut key = closed_feed(name, feed);
    key.extend(number.to_be_bytes());
    key
}

/// Returns the prefix of all named cursors of a bucket.
pub fn cursors_of(bucket: &BucketName) -> Vec<u8> {
    [bucket.as_str().as_bytes(), &[0]].concat()
}

/// A named cursor.
pub fn cursor(bucket: &BucketName, reader: Reader, name: &str) -> Vec<u8> {
    [&cursors_of(bucket)[..], &[reader as u8], name.as_bytes()].concat()
}

/// Returns the bucket in the key of a feed, a change or a cursor, and what follows its zero byte.
pub fn parse_bucket(key: &[u8]) -> Option<(BucketName, &[u8])> {
    let mut parts = key.splitn(2, |byte| *byte == 0);
    let name = BucketName::parse(std::str::from_utf8(parts.next()?).ok()?).ok()?;
    Some((name, parts.next().unwrap_or_default()))
}

/// An event: its number.
pub fn event(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// A row named by two numbers: uploads (lease, body), extents (body, index), sessions (lease,
/// request), reads (lease, body), trash (position of the removal, body).
pub fn pair(first: LogPosition, second: u64) -> Vec<u8> {
    [first.0.to_be_bytes(), second.to_be_bytes()].concat()
}

/// A chunk in its storage class.
pub fn chunk(class: ClassId, id: &ChunkId) -> Vec<u8> {
    let mut key = Vec::with_capacity(33);
    key.push(class.0);
    key.extend(id.as_bytes());
    key
}

/// A stripe in its storage class.
pub fn stripe(class: ClassId, id: &StripeId) -> Vec<u8> {
    chunk(class, &ChunkId::from_bytes(*id.as_bytes()))
}

/// The parts of a [`stripe`] key.
pub fn parse_stripe(key: &[u8]) -> Option<(ClassId, StripeId)> {
    let (class, id) = key.split_first()?;
    Some((ClassId(*class), StripeId::from_bytes(id.try_into().ok()?)))
}

/// A chunk or stripe in a table that lists both. An additional byte marks stripes.
pub fn unit(class: ClassId, unit: &Unit) -> Vec<u8> {
    match unit {
        Unit::Chunk(id) => chunk(class, id),
        Unit::Stripe(id) => {
            let mut key = stripe(class, id);
            key.push(STRIPE_MARK);
            key
        }
    }
}

const STRIPE_MARK: u8 = 1;

/// Returns the prefix of the rows that list the stripes which have the file `id` as a shard on
/// `node`. The file's id comes first, so that a scan can also find its stripes on all nodes.
pub fn shards_on(node: NodeId, id: &ChunkId) -> Vec<u8> {
    let mut key = id.as_bytes().to_vec();
    key.extend(self::node(node));
    key
}

/// A shard that a stripe places on a node.
pub fn shard(node: NodeId, id: &ChunkId, class: ClassId, of: &StripeId) -> Vec<u8> {
    let mut key = shards_on(node, id);
    key.extend(stripe(class, of));
    key
}

/// An entry in the queue of repairs, most urgent first.
pub fn repair(rank: Rank, class: ClassId, unit: &Unit) -> Vec<u8> {
    [&[rank as u8][..], &self::unit(class, unit)].concat()
}

/// The parts of a [`repair`] key.
pub fn parse_repair(key: &[u8]) -> Option<(Rank, ClassId, Unit)> {
    let (rank, rest) = key.split_first()?;
    let rank = *Rank::ALL.get(usize::from(*rank))?;
    let (class, unit) = parse_unit(rest)?;
    Some((rank, class, unit))
}

/// Returns the prefix of the rows that summarize the files which a node should have.
pub fn holdings_of(node: NodeId) -> Vec<u8> {
    self::node(node)
}

/// The summary of a node's files whose ids begin with the byte `first`. `incarnation` identifies
/// the node's disk, and changes when the disk is formatted.
pub fn holding(node: NodeId, incarnation: Incarnation, first: u8) -> Vec<u8> {
    let mut key = holdings_of(node);
    key.extend(incarnation.0.to_be_bytes());
    key.push(first);
    key
}

/// The parts of a [`holding`] key.
pub fn parse_holding(key: &[u8]) -> Option<(NodeId, Incarnation, u8)> {
    let (node, rest) = key.split_first_chunk::<4>()?;
    let (incarnation, rest) = rest.split_first_chunk::<8>()?;
    let [first] = rest else { return None };
    let node = NodeId(u32::from_be_bytes(*node));
    let incarnation = Incarnation(u64::from_be_bytes(*incarnation));
    Some((node, incarnation, *first))
}

/// A chunk or stripe without references, by the position at which it lost the last one.
pub fn garbage(since: LogPosition, class: ClassId, unit: &Unit) -> Vec<u8> {
    [position(since), self::unit(class, unit)].concat()
}

/// The parts of a [`garbage`] key.
pub fn parse_garbage(key: &[u8]) -> Option<Garbage> {
    let (since, rest) = key.split_first_chunk::<8>()?;
    let (class, unit) = parse_unit(rest)?;
    let since = LogPosition(u64::from_be_bytes(*since));
    Some(Garbage { since, class, unit })
}

/// The parts of a [`unit()`] key.
pub fn parse_unit(key: &[u8]) -> Option<(ClassId, Unit)> {
    match key.split_last() {
        Some((&STRIPE_MARK, stripe)) if stripe.len() == 33 => {
            parse_stripe(stripe).map(|(class, id)| (class, Unit::Stripe(id)))
        }
        _ => parse_chunk(key).map(|(class, id)| (class, Unit::Chunk(id))),
    }
}

/// The parts of a [`chunk`] key.
pub fn parse_chunk(key: &[u8]) -> Option<(ClassId, ChunkId)> {
    let (class, id) = key.split_first()?;
    Some((ClassId(*class), ChunkId::from_bytes(id.try_into().ok()?)))
}

/// A node.
pub fn node(id: NodeId) -> Vec<u8> {
    id.0.to_be_bytes().to_vec()
}

/// Parses a key that consists of a single log position.
pub fn parse_position(key: &[u8]) -> Option<LogPosition> {
    Some(LogPosition(u64::from_be_bytes(key.try_into().ok()?)))
}

/// The second number of a key made of two.
pub fn parse_second(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(8..)?.try_into().ok()?))
}

/// Returns the smallest key that sorts after all keys with this `prefix`. Empty if there is none.
pub fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    end
}

fn escape(bytes: &[u8], out: &mut Vec<u8>) {
    if !bytes.contains(&0) {
        return out.extend_from_slice(bytes);
    }
    for &byte in bytes {
        out.push(byte);
        if byte == 0 {
            out.push(0xff);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use domain::ObjectKey;
    use proptest::prelude::*;

    fn name(key: &[u8]) -> ObjectName {
        ObjectName {
            bucket: BucketName::parse("b").unwrap(),
            key: ObjectKey::parse(key).unwrap(),
        }
    }

    proptest! {
        /// Objects are sorted by their keys as users see them, and then by version, newest first.
        #[test]
        fn rows_are_in_key_order(
            a in proptest::collection::vec(0u8..3, 1..6),
            b in proptest::collection::vec(0u8..3, 1..6),
            v in 0u64..9,
            w in 0u64..9,
        ) {
            let (ra, rb) = (
                object(&name(&a), LogPosition(v)),
                object(&name(&b), LogPosition(w)),
            );
            prop_assert_eq!(ra.cmp(&rb), a.cmp(&b).then(w.cmp(&v)));
        }

        /// The key and the version can be read from a row's key.
        #[test]
        fn rows_parse_back(a in proptest::collection::vec(any::<u8>(), 1..20), v in any::<u64>()) {
            let name = name(&a);
            let row = object(&name, LogPosition(v));
            let rest = row.strip_prefix(&objects_of(&name.bucket)[..]).unwrap();
            prop_assert_eq!(parse_object(rest), Some((a, LogPosition(v))));
        }

        /// Garbage of both kinds can be parsed, and is sorted by age.
        #[test]
        fn garbage_parses_back(
            bytes in any::<[u8; 32]>(),
            class in any::<u8>(),
            since in any::<u64>(),
        ) {
            let (class, since) = (ClassId(class), LogPosition(since));
            let units = [
                Unit::Chunk(ChunkId::from_bytes(bytes)),
                Unit::Stripe(StripeId::from_bytes(bytes)),
            ];
            for unit in units {
                prop_assert_eq!(
                    parse_garbage(&garbage(since, class, &unit)),
                    Some(Garbage { since, class, unit })
                );
            }
        }

        /// Only keys with the prefix are before `after_prefix`.
        #[test]
        fn prefix_ranges(
            prefix in proptest::collection::vec(250u8.., 0..4),
            key in proptest::collection::vec(250u8.., 0..6),
        ) {
            let end = after_prefix(&prefix);
            let inside = key >= prefix && (end.is_empty() || key < end);
            prop_assert_eq!(inside, key.starts_with(&prefix));
        }
    }

    #[test]
    fn damaged_rows_do_not_parse() {
        for rest in [&b""[..], b"a", b"a\0", b"a\0\x01rest", b"a\0\0short"] {
            assert_eq!(parse_object(rest), None);
        }
    }
}
