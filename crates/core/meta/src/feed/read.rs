//! Reads feeds, their changes and their cursors. A *feed* is the numbered list of a bucket's
//! changes, and a *cursor* is a reader's position in it.

use domain::change::Refusal;
use domain::feed::{
    ChangeRow, Cursor, CursorRow, FeedRow, KeptChange, Listed, MAX_CHANGES, Now, Page, PageQuery,
    Problem, Reader, Start, Time, Waiting,
};
use domain::record::ClusterRow;
use domain::sentences::refusals;
use domain::timestamp::rfc3339;
use domain::{BucketName, LogPosition};

use crate::encryption::envelope;
use crate::keys;
use crate::machine::{self, CommandError, damaged_key, decode};
use crate::tables::{Row, StorageError, Table, Tables};

/// A cursor that is stored under a name, with the parts of its row key.
#[derive(Clone, Debug)]
#[expect(missing_docs)]
pub struct NamedCursor {
    pub bucket: BucketName,
    pub reader: Reader,
    pub name: String,
    pub row: CursorRow,
}

/// Returns the feed of a bucket, unless it is switched off.
pub fn of_bucket(
    tables: &dyn Tables,
    bucket: &BucketName,
) -> Result<Option<FeedRow>, StorageError> {
    at_key(tables, bucket.as_str().as_bytes())
}

pub(super) fn at_key(tables: &dyn Tables, key: &[u8]) -> Result<Option<FeedRow>, StorageError> {
    tables
        .get(Table::Feeds, key)?
        .as_deref()
        .map(decode_feed)
        .transpose()
}

fn decode_feed(bytes: &[u8]) -> Result<FeedRow, StorageError> {
    FeedRow::decode(bytes).map_err(|error| StorageError(format!("table feeds: {error}")))
}

/// Returns the time since which a feed has recorded all changes. `wall_ms` is the current time.
pub fn began_ms(
    tables: &dyn Tables,
    bucket: &BucketName,
    wall_ms: u64,
) -> Result<u64, StorageError> {
    let Some(feed) = of_bucket(tables, bucket)? else {
        return Ok(wall_ms);
    };
    let ticks_ms = cluster(tables)?.map_or(0, |cluster| cluster.ticks_ms);

    // Release 0.3 did not record the start of a feed, so the oldest change counts too.
    let oldest = changes(tables, (bucket, feed.id), 0, 1)?.pop();
    let times = [
        feed.safeguards.began,
        feed.earliest.map(|earliest| earliest.time),
        oldest.map(|(_, row)| row.time),
    ];
    let shown = times
        .iter()
        .flatten()
        .map(|time| time.shown_ms(Now { wall_ms, ticks_ms }));
    Ok(shown.min().unwrap_or(wall_ms))
}

/// Returns when the bucket's previous feed was switched off.
fn ended(tables: &dyn Tables, bucket: &BucketName) -> Result<Option<Time>, StorageError> {
    machine::get(tables, Table::Cluster, &keys::feed_end(bucket))
}

/// Returns all feeds, including those that are switched off but still have rows.
pub fn all(tables: &dyn Tables) -> Result<Vec<(BucketName, FeedRow)>, StorageError> {
    let parse = |(key, value): Row| {
        let (bucket, _) = keys::parse_bucket(&key).ok_or_else(|| damaged_key(Table::Feeds))?;
        Ok((bucket, decode_feed(&value)?))
    };
    let rows = tables.scan(Table::Feeds, &[], &[], usize::MAX)?;
    rows.into_iter().map(parse).collect()
}

/// Returns the named cursors of one bucket, or of all.
pub fn cursors(
    tables: &dyn Tables,
    bucket: Option<&BucketName>,
) -> Result<Vec<NamedCursor>, StorageError> {
    let parse_key = |key: &[u8]| {
        let (bucket, rest) = keys::parse_bucket(key)?;
        let (reader, name) = rest.split_first()?;
        let reader = *Reader::ALL.get(usize::from(*reader))?;
        Some((bucket, reader, String::from_utf8(name.into()).ok()?))
    };
    let parse = |(key, value): Row| {
        let (bucket, reader, name) = parse_key(&key).ok_or_else(|| damaged_key(Table::Cursors))?;
        Ok(NamedCursor {
            bucket,
            reader,
            name,
            row: decode(Table::Cursors, &value)?,
        })
    };
    let prefix = bucket.map(keys::cursors_of).unwrap_or_default();
    let rows = machine::scan_prefix(tables, Table::Cursors, &prefix, usize::MAX)?;
    rows.into_iter().map(parse).collect()
}

/// Returns the notification targets that have undelivered changes.
pub fn waiting(tables: &dyn Tables) -> Result<Vec<Waiting>, StorageError> {
    let mut waiting = Vec::new();
    for cursor in cursors(tables, None)? {
        if cursor.reader == Reader::Target
            && of_bucket(tables, &cursor.bucket)?.is_some_and(|feed| cursor.row.after < feed.newest)
        {
            waiting.push(Waiting {
                bucket: cursor.bucket,
                target: cursor.name,
                worker: live_worker(tables, &cursor.row)?,
            });
        }
    }
    Ok(waiting)
}

/// Returns the lease of the gateway that processes the changes for a cursor, unless that lease has
/// ended, for example because the gateway has stopped.
pub(super) fn live_worker(
    tables: &dyn Tables,
    row: &CursorRow,
) -> Result<Option<LogPosition>, StorageError> {
    let Some(lease) = row.worker else {
        return Ok(None);
    };
    Ok(tables
        .get(Table::Leases, &keys::position(lease))?
        .map(|_| lease))
}

/// Returns a change that the feed contains.
pub fn change(
    tables: &dyn Tables,
    bucket: &BucketName,
    feed: &FeedRow,
    number: u64,
) -> Result<ChangeRow, StorageError> {
    let row = machine::change(tables, &keys::change(bucket, feed.id, number))?;
    row.ok_or_else(|| StorageError(format!("change {number} of bucket {bucket} is missing")))
}

/// Returns at most `limit` changes with their numbers, after the number `after`.
pub fn changes(
    tables: &dyn Tables,
    (bucket, feed): (&BucketName, LogPosition),
    after: u64,
    limit: usize,
) -> Result<Vec<(u64, ChangeRow)>, StorageError> {
    let from = keys::change(bucket, feed, after.saturating_add(1));
    let to = keys::after_prefix(&keys::closed_feed(bucket, feed));
    let parse = |(key, value): Row| {
        let number = key
            .last_chunk()
            .ok_or_else(|| damaged_key(Table::Changes))?;
        Ok((u64::from_be_bytes(*number), machine::decode_change(&value)?))
    };
    let rows = tables.scan(Table::Changes, &from, &to, limit)?;
    rows.into_iter().map(parse).collect()
}

/// Returns the change directly before each cursor, with the replaced version that the change keeps
/// for restores. An item is `None` if the change was removed.
pub fn rows_before(
    tables: &dyn Tables,
    bucket: &BucketName,
    places: &[Cursor],
) -> Result<Vec<Option<KeptChange>>, StorageError> {
    let read = |place: &Cursor| {
        let key = keys::change(bucket, place.feed, place.after);
        let Some(row) = machine::change(tables, &key)? else {
            return Ok(None);
        };
        let version = super::kept(&row)?;
        let envelope = version
            .as_ref()
            .map(|version| envelope(tables, version.object.body));
        Ok(Some(KeptChange {
            row: ChangeRow { kept: None, ..row },
            envelope: envelope.transpose()?.flatten(),
            version,
        }))
    };
    places.iter().take(MAX_CHANGES).map(read).collect()
}

/// Returns a page of the feed of a bucket. `wall_ms` is the current time.
pub fn page(
    tables: &dyn Tables,
    bucket: &BucketName,
    wanted: &PageQuery,
    wall_ms: u64,
) -> Result<Result<Page, Refusal>, StorageError> {
    match read_page(tables, bucket, wanted, wall_ms) {
        Ok(page) => Ok(Ok(page)),
        Err(CommandError::Refused(refusal)) => Ok(Err(refusal)),
        Err(error) => Err(error.fatal()),
    }
}

fn read_page(
    tables: &dyn Tables,
    bucket: &BucketName,
    wanted: &PageQuery,
    wall_ms: u64,
) -> Result<Page, CommandError> {
    let cluster = cluster(tables)?;
    let (generation, ticks_ms) =
        cluster.map_or((0, 0), |cluster| (cluster.generation, cluster.ticks_ms));
    let now = Now { wall_ms, ticks_ms };
    let feed = match (of_bucket(tables, bucket)?, &wanted.start) {
        (feed, _)
            if wanted.is_for_restore
                && feed.as_ref().is_none_or(|feed| feed.earliest.is_none()) =>
        {
            return Err(no_history(bucket).into());
        }
        (Some(feed), _) => feed,
        (None, Start::After(_)) => return Err(gone("its feed was switched off").into()),
        (None, _) => return Err(no_feed(bucket).into()),
    };
    let earliest_ms = feed.earliest.map(|earliest| earliest.time.shown_ms(now));
    let earliest = feed.earliest.filter(|_| wanted.is_for_restore);
    let lowest = earliest.map_or(feed.removed, |earliest| earliest.after);

    let after = match &wanted.start {
        Start::Last(count) => feed.newest.saturating_sub(*count).max(lowest),
        Start::After(cursor) => check_cursor(&feed, generation, *cursor)?,
        Start::Named(reader, name) => {
            let key = keys::cursor(bucket, *reader, name);
            let row: Option<CursorRow> = machine::get(tables, Table::Cursors, &key)?;
            let after = row.ok_or_else(|| no_cursor(bucket, *reader, name))?.after;
            match reader {
                Reader::Target => after.max(lowest),
                Reader::Snapshot | Reader::Mirror | Reader::Replication => after,
            }
        }
        Start::Time(ms) => {
            let time_of = |number| Ok(change(tables, bucket, &feed, number)?.time.shown_ms(now));
            let after = last_up_to(*ms, lowest, feed.newest, time_of)?;
            let is_too_early = match earliest {
                Some(earliest) => *ms < earliest.time.shown_ms(now),
                None => {
                    after == lowest
                        && lowest > 0
                        && earliest_ms.is_none_or(|earliest_ms| *ms < earliest_ms)
                }
            };
            let is_in_earlier_feed = after == 0
                && earliest.is_none()
                && ended(tables, bucket)?.is_some_and(|end| *ms < end.shown_ms(now));
            if is_too_early || is_in_earlier_feed {
                return Err(too_early(bucket, earliest_ms).into());
            }
            after
        }
    };
    if after < lowest {
        return Err(too_early(bucket, earliest_ms).into());
    }

    let rows = changes(
        tables,
        (bucket, feed.id),
        after,
        wanted.limit.min(MAX_CHANGES),
    )?;
    let place = |after| Cursor {
        generation,
        feed: feed.id,
        after,
    };
    let end = place(rows.last().map_or(after, |(number, _)| *number));
    let rows = rows.into_iter();
    let rows = rows.filter(|(_, row)| row.key.as_bytes().starts_with(&wanted.prefix));
    let listed = |(number, mut row): (u64, ChangeRow)| Listed {
        number,
        time_ms: row.time.shown_ms(now),
        is_kept: row.kept.take().is_some() && feed.can_restore(number - 1),
        row,
    };
    Ok(Page {
        start: place(after),
        end,
        newest: feed.newest,
        now_ms: wall_ms,
        earliest_ms,
        changes: rows.map(listed).collect(),
    })
}

/// Binary search for the last change number up to `high` whose time is at most `ms`. Returns `low`
/// if no later change qualifies.
pub(super) fn last_up_to(
    ms: u64,
    mut low: u64,
    mut high: u64,
    time_of: impl Fn(u64) -> Result<u64, StorageError>,
) -> Result<u64, StorageError> {
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if time_of(middle)? <= ms {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    Ok(low)
}

/// Returns the change number in a cursor. Refuses unless the feed has all changes after it.
pub(super) fn check_cursor(
    feed: &FeedRow,
    generation: u64,
    cursor: Cursor,
) -> Result<u64, Refusal> {
    if cursor.generation != generation {
        Err(gone("the metadata were restored from a backup"))
    } else if cursor.feed != feed.id || cursor.after > feed.newest {
        Err(gone("it belongs to another feed"))
    } else if cursor.after < feed.removed {
        Err(gone(
            "the changes after it have expired, or the feed was full",
        ))
    } else {
        Ok(cursor.after)
    }
}

fn gone(why: &str) -> Refusal {
    Problem::Gone.because(format!("the cursor is no longer valid: {why}"))
}

fn too_early(bucket: &BucketName, earliest_ms: Option<u64>) -> Refusal {
    Problem::Gone.because(match earliest_ms {
        Some(ms) => format!("the history of bucket {bucket} begins at {}", rfc3339(ms)),
        None => format!("the feed of bucket {bucket} does not go back that far"),
    })
}

pub(super) fn cluster(tables: &dyn Tables) -> Result<Option<ClusterRow>, StorageError> {
    machine::get(tables, Table::Cluster, keys::CLUSTER)
}

pub(super) fn no_feed(bucket: &BucketName) -> Refusal {
    Problem::Missing.because(format!("bucket {bucket} has no change feed"))
}

pub(super) fn no_history(bucket: &BucketName) -> Refusal {
    Problem::Missing.because(refusals::no_history(bucket))
}

pub(super) fn no_cursor(bucket: &BucketName, reader: Reader, name: &str) -> Refusal {
    let reader = reader.name();
    Problem::Missing.because(format!("bucket {bucket} has no {reader} {name:?}"))
}
