//! The usage of buckets, their quotas, and the limit on the buckets of an account.

use domain::change::{Change, NewBody, Outcome, Precondition, PutPart, Refusal};
use domain::level::{ENCRYPTION_LEVEL, MARKER_QUOTA_LEVEL, USAGE_LEVEL, holder};
use domain::names::SELF_CHECK_BUCKET;
use domain::record::ObjectName;
use domain::usage::{DEFAULT_BUCKET_LIMIT, Destination, Limit, Progress, Quota, Usage, UsageRow};
use domain::version::{Entry, ListRequest, Listed, Versioning};
use domain::{BucketName, LogPosition, codec};
use meta::Blocker;
use meta::{Command, Reply, Table, Tables, TablesMut, consistency, keys, query, usage};
use proptest::prelude::*;

use crate::state_machine::{Cluster, name, put, whole, written};
use crate::uploads::{begin, join, new_cluster, put_part};
use crate::versions::{delete, deletion, set_versioning};

fn bucket() -> BucketName {
    name("k").bucket
}

fn row(cluster: &Cluster) -> UsageRow {
    usage::of_bucket(&cluster.tables, &bucket()).unwrap()
}

/// Returns a cluster at the last feature level that did not track usage, with one bucket and a
/// gateway of this release.
fn old_cluster() -> Cluster {
    let mut cluster = new_cluster();
    cluster.run(Command::raise_level_to(ENCRYPTION_LEVEL));
    let lease = cluster.lease;
    cluster.run(Command::CloseLease { lease });
    let (holder, known) = (holder("edge"), cluster.index);
    let Reply::Lease(lease) = cluster.run(Command::OpenLease { holder, known }) else {
        panic!("no lease");
    };
    cluster.lease = lease;
    cluster
}

fn count(cluster: &mut Cluster, rows: u16) -> Reply {
    let bucket = bucket();
    cluster.run(Command::CountUsage { bucket, rows })
}

fn set_quota(cluster: &mut Cluster, bytes: Option<u64>, objects: Option<u64>) -> Reply {
    let (bucket, quota) = (bucket(), Quota { bytes, objects });
    cluster.run(Command::SetQuota { bucket, quota })
}

fn limited(bytes: Option<u64>, objects: Option<u64>) -> Cluster {
    let mut cluster = old_cluster();
    assert_eq!(count(&mut cluster, 10), Reply::Done);
    assert_eq!(set_quota(&mut cluster, bytes, objects), Reply::Done);
    cluster
}

fn exceeded(limit: Limit) -> Result<Outcome, Refusal> {
    let bucket = bucket();
    Err(Refusal::QuotaExceeded { bucket, limit })
}

fn assert_sound(cluster: &Cluster) {
    assert_eq!(consistency::check(&cluster.tables), Ok(Vec::new()));
}

fn list(cluster: &Cluster, what: Listed) -> Vec<Entry> {
    let everything = ListRequest {
        what,
        prefix: Vec::new(),
        delimiter: Vec::new(),
        after: Vec::new(),
        after_place: None,
        limit: 1000,
    };
    let listing = query::browse(&cluster.tables, &bucket(), &everything);
    listing.unwrap().entries
}

/// Adds up what a client can list.
fn listed(cluster: &Cluster) -> Usage {
    let mut sum = Usage::default();
    for what in [Listed::Versions, Listed::Uploads] {
        for entry in list(cluster, what) {
            match entry {
                Entry::Version { row, .. } if !row.info.is_marker => {
                    sum.objects += 1;
                    sum.object_bytes += u128::from(row.object.size);
                }
                Entry::Upload { id, .. } => {
                    for (_, part) in query::parts(&cluster.tables, id).unwrap() {
                        sum.part_bytes += u128::from(part.size);
                    }
                }
                _ => {}
            }
        }
    }
    sum
}

const KEYS: [&str; 4] = ["a", "k", "k/l", "z"];

/// A number that selects a version or an upload is taken modulo their count.
#[derive(Clone, Debug)]
enum Step {
    Put(usize, usize),
    Copy(usize, usize),
    Delete(usize),
    DeleteVersion(usize),
    Set(Versioning),
    Begin(usize),
    Part(usize, u16, usize),
    /// Completes an upload with its parts up to this number.
    Complete(usize, u16),
    Abort(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let (key, nth, size) = (0..KEYS.len(), 0..12usize, 0..5usize);
    let versioning = prop_oneof![Just(Versioning::Enabled), Just(Versioning::Suspended)];
    prop_oneof![
        5 => (key.clone(), size.clone()).prop_map(|(key, size)| Step::Put(key, size)),
        1 => (key.clone(), key.clone()).prop_map(|(from, to)| Step::Copy(from, to)),
        2 => key.clone().prop_map(Step::Delete),
        2 => nth.clone().prop_map(Step::DeleteVersion),
        1 => versioning.prop_map(Step::Set),
        2 => key.prop_map(Step::Begin),
        5 => (nth.clone(), 1..4u16, size).prop_map(|(nth, part, size)| Step::Part(nth, part, size)),
        1 => (nth.clone(), 1..4u16).prop_map(|(nth, last)| Step::Complete(nth, last)),
        1 => nth.prop_map(Step::Abort),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    proptest::collection::vec(step(), 0..30)
}

fn pick(cluster: &Cluster, what: Listed, nth: usize) -> Option<(String, Entry)> {
    let entries = list(cluster, what);
    let entry = entries.get(nth % entries.len().max(1))?.clone();
    let (Entry::Version { key, .. } | Entry::Upload { key, .. }) = &entry else {
        return None;
    };
    Some((String::from_utf8(key.clone()).unwrap(), entry))
}

fn pick_upload(cluster: &Cluster, nth: usize) -> Option<(String, LogPosition)> {
    match pick(cluster, Listed::Uploads, nth)? {
        (key, Entry::Upload { id, .. }) => Some((key, id)),
        _ => None,
    }
}

/// Takes a step if it is possible. Returns the result of a step that a quota could refuse.
fn take(cluster: &mut Cluster, step: &Step) -> Option<Result<Outcome, Refusal>> {
    let change = match *step {
        Step::Put(key, size) => put(KEYS[key], whole(written(&b"abcd"[..size])), size),
        Step::Copy(from, to) => {
            let (_, row) = query::object(&cluster.tables, &name(KEYS[from])).unwrap()?;
            put(KEYS[to], NewBody::Share(row.body), row.size as usize)
        }
        Step::Part(nth, number, size) => {
            let (key, upload) = pick_upload(cluster, nth)?;
            let Change::PutPart(part) = put_part(upload, number, &b"abcd"[..size]) else {
                unreachable!()
            };
            let name = name(&key);
            Change::PutPart(PutPart { name, ..part })
        }
        Step::Complete(nth, last) => {
            let (key, upload) = pick_upload(cluster, nth)?;
            let mut parts = query::parts(&cluster.tables, upload).unwrap();
            parts.retain(|(number, _)| *number <= last);
            let size = parts.iter().map(|(_, row)| row.size as usize).sum();
            let parts = parts.iter().map(|(nth, row)| (*nth, row.body)).collect();
            put(&key, NewBody::Parts { upload, parts }, size)
        }
        _ => return take_unlimited(cluster, step).and(None),
    };
    Some(cluster.change(change))
}

/// Takes a step that must succeed under any quota.
fn take_unlimited(cluster: &mut Cluster, step: &Step) -> Option<()> {
    match *step {
        Step::Delete(key) => drop(delete(cluster, deletion(KEYS[key], None)).unwrap()),
        Step::DeleteVersion(nth) => {
            if let (key, Entry::Version { at, row, .. }) = pick(cluster, Listed::Versions, nth)? {
                delete(cluster, deletion(&key, Some(row.id(at)))).unwrap();
            }
        }
        Step::Set(versioning) => set_versioning(cluster, versioning),
        Step::Begin(key) => drop(begin(cluster, KEYS[key])),
        Step::Abort(nth) => {
            let (key, upload) = pick_upload(cluster, nth)?;
            let name = name(&key);
            cluster
                .change(Change::AbortUpload { name, upload })
                .unwrap();
        }
        _ => unreachable!("{step:?} can be refused"),
    }
    Some(())
}

proptest! {
    /// The usage of a bucket from an older release is counted in small steps, between random
    /// changes.
    #[test]
    fn a_count_during_changes_equals_a_full_count(
        before in steps(),
        during in proptest::collection::vec((step(), 0..3u16), 0..40),
    ) {
        let mut cluster = old_cluster();
        for step in &before {
            take(&mut cluster, step).transpose().unwrap();
        }
        for table in [Table::Usage, Table::Accounts] {
            prop_assert_eq!(cluster.tables.count(table), Ok(0));
        }

        cluster.run(Command::raise_level_to(USAGE_LEVEL));
        for (step, rows) in &during {
            take(&mut cluster, step).transpose().unwrap();
            if *rows > 0 {
                count(&mut cluster, *rows);
            }
            assert_sound(&cluster);
        }
        while count(&mut cluster, 3) == Reply::More {}
        prop_assert_eq!(row(&cluster).progress, Progress::Complete);
        prop_assert_eq!(row(&cluster).usage, listed(&cluster));
    }

    /// Each step first runs in a copy of the store without the quota. The real store must refuse
    /// the step if and only if, in the copy, it increases the bytes or objects beyond their limit.
    #[test]
    fn a_quota_refuses_exactly_what_would_exceed_it(
        before in steps(),
        during in steps(),
        bytes in 0..20u64,
        objects in 0..6u64,
    ) {
        let mut cluster = limited(None, None);
        for step in &before {
            take(&mut cluster, step).transpose().unwrap();
        }
        set_quota(&mut cluster, Some(bytes), Some(objects));

        for step in &during {
            let mut free = cluster.clone();
            set_quota(&mut free, None, None);
            take(&mut free, step).transpose().unwrap();
            let (old, new) = (listed(&cluster), listed(&free));
            let is_too_much = (new.bytes() > old.bytes() && new.bytes() > bytes.into())
                || (new.objects > old.objects && new.objects > objects);

            let outcome = take(&mut cluster, step);
            let is_refused = matches!(outcome, Some(Err(Refusal::QuotaExceeded { .. })));
            prop_assert_eq!(is_refused, is_too_much, "{:?} from {:?}", step, old);
            prop_assert_eq!(listed(&cluster), if is_refused { old } else { new });
            prop_assert_eq!(row(&cluster).usage, listed(&cluster));
            assert_sound(&cluster);
        }
    }
}

#[test]
fn a_full_bucket_completes_its_uploads() {
    let mut cluster = limited(Some(3), Some(1));
    let upload = begin(&mut cluster, "k");
    cluster.change(put_part(upload, 1, b"ab")).unwrap();
    let refused = cluster.change(put_part(upload, 2, b"cd"));
    assert_eq!(refused, exceeded(Limit::Bytes(3)));
    cluster.change(put_part(upload, 2, b"c")).unwrap();

    let completion = join(&cluster, upload, &[1, 2], 3);
    cluster.change(completion.clone()).unwrap();
    assert_eq!(cluster.change(completion), Err(Refusal::NoSuchUpload));
    assert_eq!(cluster.put("empty", b""), exceeded(Limit::Objects(1)));
}

#[test]
fn the_early_check_knows_what_a_write_replaces() {
    let mut cluster = limited(Some(5), None);
    cluster.put("k", b"abc").unwrap();
    let upload = begin(&mut cluster, "k");
    cluster.change(put_part(upload, 1, b"a")).unwrap();

    let version = |key| Destination::Version(name(key), Precondition::default());
    let part = |number| Destination::Part(name("k"), upload, number);
    let fits = |to: &Destination, size| usage::check(&cluster.tables, to, size).unwrap().is_ok();
    for (to, headroom) in [
        (version("k"), 4),
        (version("new"), 1),
        (part(1), 2),
        (part(2), 1),
    ] {
        assert!(fits(&to, headroom) && !fits(&to, headroom + 1), "{to:?}");
    }
    let failing = Precondition {
        if_match: Some(vec!["another".into()]),
        if_none_match: None,
    };
    assert!(fits(&Destination::Version(name("k"), failing), 100));
}

#[test]
fn a_quota_needs_a_complete_count_and_new_gateways() {
    let is_refused = |reply, why| matches!(reply, Reply::Refused(it) if it.contains(why));
    let mut cluster = old_cluster();
    cluster.put("a", b"a").unwrap();
    cluster.put("b", b"b").unwrap();
    let old = cluster.open_lease();
    assert_eq!(count(&mut cluster, 1), Reply::More);
    assert_eq!(
        set_quota(&mut cluster, Some(2), None),
        Reply::Blocked(Blocker::UsageNotCounted { bucket: bucket() })
    );

    assert_eq!(count(&mut cluster, 2), Reply::Done);
    assert!(is_refused(
        set_quota(&mut cluster, Some(2), None),
        "upgrade or stop"
    ));
    cluster.run(Command::CloseLease { lease: old });
    assert_eq!(set_quota(&mut cluster, Some(2), None), Reply::Done);
    assert_eq!(query::gateway_level(&cluster.tables), Ok(USAGE_LEVEL));
    assert_eq!(cluster.put("c", b"c"), exceeded(Limit::Bytes(2)));
}

#[test]
fn the_next_bucket_of_a_name_has_no_quota() {
    let mut cluster = limited(Some(0), None);
    let bucket = bucket();
    cluster.change(Change::DeleteBucket { bucket }).unwrap();
    assert!(matches!(
        set_quota(&mut cluster, Some(0), None),
        Reply::NoSuch(_)
    ));
    assert_sound(&cluster);
    cluster.put("k", b"a").unwrap();
    assert_eq!(row(&cluster).usage, Usage::of_version(1));
}

#[test]
fn the_check_finds_wrong_counts() {
    let mut cluster = limited(None, None);
    cluster.put("k", b"a").unwrap();
    let usage = Usage::of_version(2);
    let wrong = codec::encode(&UsageRow {
        usage,
        ..row(&cluster)
    });
    let tables = &mut cluster.tables;
    tables
        .put(Table::Usage, &keys::bucket(&bucket()), &wrong)
        .unwrap();
    tables
        .put(Table::Accounts, b"admin", &codec::encode(&7u64))
        .unwrap();

    let problems = consistency::check(tables).unwrap();
    assert!(problems[0].contains("object_bytes: 2"), "{problems:?}");
    assert_eq!(problems[1..], ["account admin says 7 buckets and has 1"]);
}

/// Creates a bucket as S3 does, or replaces its settings.
fn set_bucket(cluster: &mut Cluster, bucket: &str, owner: &str) -> Result<Outcome, Refusal> {
    let bucket = BucketName::parse(bucket).unwrap();
    let exists = query::bucket(&cluster.tables, &bucket).unwrap().is_some();
    let seen = query::bucket_info(&cluster.tables, &bucket)
        .unwrap()
        .changed_at;
    cluster.change(Change::SetBucket {
        bucket,
        seen: exists.then_some(seen),
        versioning: Versioning::Never,
        attributes: format!(r#"{{"acl":{{"owner":"{owner}","grants":[]}}}}"#).into(),
    })
}

fn too_many(found: u64, limit: u64) -> Result<Outcome, Refusal> {
    let what = "buckets".into();
    Err(Refusal::TooMany { what, found, limit })
}

#[test]
fn each_way_to_create_a_bucket_obeys_the_limit() {
    let mut cluster = limited(None, None);
    cluster.run(Command::SetBucketLimit { limit: 1 });
    let other = BucketName::parse("other").unwrap();
    let Change::PutObject(mut into_other) = put("k", whole(written(b"a")), 1) else {
        unreachable!()
    };
    into_other.name = ObjectName {
        bucket: other.clone(),
        ..name("k")
    };
    for change in [
        Change::PutObject(into_other),
        Change::CreateBucket { bucket: other },
    ] {
        assert_eq!(cluster.change(change), too_many(2, 1));
    }
    assert_eq!(set_bucket(&mut cluster, "other", "admin"), too_many(2, 1));
    set_bucket(&mut cluster, SELF_CHECK_BUCKET, "admin").unwrap();

    set_bucket(&mut cluster, "first", "alice").unwrap();
    assert_eq!(set_bucket(&mut cluster, "second", "alice"), too_many(2, 1));
    set_bucket(&mut cluster, "first", "bob").unwrap();
    set_bucket(&mut cluster, "second", "alice").unwrap();
    let bucket = BucketName::parse("second").unwrap();
    cluster.change(Change::DeleteBucket { bucket }).unwrap();
    set_bucket(&mut cluster, "third", "alice").unwrap();
    assert_sound(&cluster);
}

#[test]
fn an_account_keeps_the_buckets_that_it_had_before_the_limit() {
    let mut cluster = old_cluster();
    let names: Vec<_> = (0..=DEFAULT_BUCKET_LIMIT)
        .map(|nth| format!("old-{nth}"))
        .collect();
    for name in &names {
        set_bucket(&mut cluster, name, "admin").unwrap();
    }
    for name in &names {
        let bucket = BucketName::parse(name).unwrap();
        let reply = cluster.run(Command::CountUsage { bucket, rows: 1 });
        assert_eq!(reply, Reply::Done);
    }

    set_bucket(&mut cluster, "old-0", "admin").unwrap();
    cluster.put("k", b"a").unwrap();
    assert_eq!(
        set_bucket(&mut cluster, "new", "admin"),
        too_many(10_002, 10_000)
    );
    cluster.run(Command::SetBucketLimit { limit: 20_000 });
    set_bucket(&mut cluster, "new", "admin").unwrap();
}

/// Returns a versioned bucket with a quota of two objects, which allows 1,002 delete markers or
/// uploads.
fn limited_at(level: u32) -> Cluster {
    let mut cluster = limited(None, Some(2));
    cluster.run(Command::raise_level_to(level));
    set_versioning(&mut cluster, Versioning::Enabled);
    cluster
}

#[test]
fn a_quota_limits_delete_markers() {
    let mut cluster = limited_at(MARKER_QUOTA_LEVEL);
    let put = |cluster: &mut Cluster, key| cluster.change(put(key, whole(written(b"a")), 1));
    let mark = |cluster: &mut Cluster, key: &str| delete(cluster, deletion(key, None));
    put(&mut cluster, "k").unwrap();
    let mut markers = (0..2000).map_while(|nth| mark(&mut cluster, &nth.to_string()).ok());
    let first = markers.next().unwrap();
    assert_eq!(1 + markers.count(), 1003);
    let refusal = put(&mut cluster, "z").unwrap_err().to_string();
    assert!(refusal.contains("1002 delete markers"), "{refusal}");

    // A delete marker for an existing object is always allowed, but a second marker for the same
    // key is not.
    let last = mark(&mut cluster, "k").unwrap();
    mark(&mut cluster, "k").unwrap_err();
    delete(&mut cluster, deletion("0", first.version)).unwrap();
    delete(&mut cluster, deletion("k", last.version)).unwrap();
    put(&mut cluster, "z").unwrap();
    assert_sound(&cluster);

    let mut older = limited_at(MARKER_QUOTA_LEVEL - 1);
    assert!((0..1100).all(|nth| mark(&mut older, &nth.to_string()).is_ok()));
}

#[test]
fn a_quota_limits_unfinished_uploads() {
    let mut cluster = limited_at(MARKER_QUOTA_LEVEL);
    let uploads: Vec<_> = (0..1002).map(|_| begin(&mut cluster, "k")).collect();
    let another = || Change::BeginUpload {
        name: name("k"),
        attributes: Vec::new(),
    };
    let refusal = cluster.change(another()).unwrap_err().to_string();
    assert!(refusal.contains("1002 unfinished uploads"), "{refusal}");
    let abort = Change::AbortUpload {
        name: name("k"),
        upload: uploads[0],
    };
    cluster.change(abort).unwrap();
    cluster.change(another()).unwrap();
}
