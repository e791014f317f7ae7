//! Tests multipart uploads, and lists with common prefixes.

use domain::change::{Change, NewBody, Outcome, PutPart, Refusal};
use domain::record::BodyKind;
use domain::version::{Entry, ListRequest, Listed};
use domain::{BucketName, LogPosition};
use meta::{Table, Tables, consistency, query};

use crate::state_machine::{Cluster, name, put, whole, written};

pub(crate) fn begin(cluster: &mut Cluster, key: &str) -> LogPosition {
    let change = Change::BeginUpload {
        name: name(key),
        attributes: vec![3],
    };
    match cluster.change(change) {
        Ok(Outcome::Upload(id)) => id,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn put_part(upload: LogPosition, number: u16, letters: &[u8]) -> Change {
    Change::PutPart(PutPart {
        name: name("k"),
        upload,
        number,
        body: whole(written(letters)),
        size: letters.len() as u64,
        etag: String::from_utf8_lossy(letters).into(),
        attributes: vec![],
    })
}

pub(crate) fn join(cluster: &Cluster, upload: LogPosition, numbers: &[u16], size: usize) -> Change {
    let parts = query::parts(&cluster.tables, upload).unwrap();
    let body = |number: &u16| {
        let part = parts.iter().find(|(found, _)| found == number);
        (*number, part.map_or(LogPosition(1), |(_, row)| row.body))
    };
    let parts = numbers.iter().map(body).collect();
    put("k", NewBody::Parts { upload, parts }, size)
}

pub(crate) fn new_cluster() -> Cluster {
    let mut cluster = Cluster::new();
    cluster
        .change(Change::CreateBucket {
            bucket: name("k").bucket,
        })
        .unwrap();
    cluster
}

#[test]
fn parts_become_one_object() {
    let mut cluster = new_cluster();
    let upload = begin(&mut cluster, "k");
    // The gateway's lease ends between two parts, as in a restart, and one part is sent twice.
    cluster.change(put_part(upload, 3, b"c")).unwrap();
    cluster.change(put_part(upload, 2, b"x")).unwrap();
    cluster.lease = cluster.open_lease();
    cluster.change(put_part(upload, 2, b"b")).unwrap();
    cluster.change(put_part(upload, 1, b"a")).unwrap();
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );

    let missing = join(&cluster, upload, &[2, 4], 2);
    let differs = Refusal::PartDiffers { number: 4 };
    assert_eq!(cluster.change(missing), Err(differs));
    assert!(
        query::upload(&cluster.tables, &name("k"), upload)
            .unwrap()
            .is_some()
    );

    let complete = join(&cluster, upload, &[2, 3], 2);
    assert!(cluster.change(complete.clone()).is_ok());
    assert_eq!(cluster.change(complete), Err(Refusal::NoSuchUpload));
    for table in [Table::Parts, Table::Multiparts] {
        assert_eq!(cluster.tables.count(table).unwrap(), 0);
    }
    cluster.empty_trash();
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );

    let (_, row) = query::object(&cluster.tables, &name("k")).unwrap().unwrap();
    let body = query::body(&cluster.tables, row.body).unwrap().unwrap();
    assert_eq!((body.kind, body.size), (BodyKind::Parts, 2));
    let parts = query::parts_of_body(&cluster.tables, row.body, &body).unwrap();
    assert_eq!(parts.len(), 2);
    assert_eq!(
        query::units_of_body(&cluster.tables, row.body)
            .unwrap()
            .len(),
        2
    );

    let delete = Change::DeleteObject {
        name: name("k"),
        when: Default::default(),
    };
    cluster.change(delete).unwrap();
    // The first pass removes the object's list of parts, which moves the parts to the trash. The
    // second pass removes the parts.
    cluster.empty_trash();
    cluster.empty_trash();
    assert_eq!(cluster.tables.count(Table::Bodies).unwrap(), 0);
    assert_eq!(
        consistency::check(&cluster.tables).unwrap(),
        Vec::<String>::new()
    );
}

#[test]
fn bucket_is_deleted_with_a_limited_number_of_uploads_per_command() {
    let mut cluster = new_cluster();
    let upload = begin(&mut cluster, "k");
    cluster.change(put_part(upload, 1, b"a")).unwrap();
    for _ in 0..1000 {
        begin(&mut cluster, "other");
    }
    let bucket = name("k").bucket;
    let remove = Change::DeleteBucketAndUploads {
        bucket: bucket.clone(),
        settings: None,
    };
    let uploads = |cluster: &Cluster| cluster.tables.count(Table::Multiparts).unwrap();

    cluster.change(put("k", whole(written(b"b")), 1)).unwrap();
    let refusal = Refusal::BucketNotEmpty { bucket };
    assert_eq!(cluster.change(remove.clone()), Err(refusal));
    assert_eq!(uploads(&cluster), 1001);

    let delete = Change::DeleteObject {
        name: name("k"),
        when: Default::default(),
    };
    cluster.change(delete).unwrap();
    assert_eq!(cluster.change(remove.clone()), Ok(Outcome::Unfinished));
    assert_eq!(uploads(&cluster), 1);
    assert_eq!(cluster.change(remove), Ok(Outcome::Done));
    cluster.empty_trash();
    for table in [
        Table::Buckets,
        Table::Multiparts,
        Table::Parts,
        Table::Bodies,
    ] {
        assert_eq!(cluster.tables.count(table).unwrap(), 0, "{table:?}");
    }
    assert_eq!(consistency::check(&cluster.tables).unwrap(), [""; 0]);
}

#[test]
fn an_upload_is_aborted_with_its_parts() {
    let mut cluster = new_cluster();
    let upload = begin(&mut cluster, "k");
    cluster.change(put_part(upload, 1, b"a")).unwrap();
    let bucket = name("k").bucket;
    let remove = Change::DeleteBucket {
        bucket: bucket.clone(),
    };
    assert_eq!(
        cluster.change(remove.clone()),
        Err(Refusal::BucketNotEmpty { bucket })
    );
    let abort = Change::AbortUpload {
        name: name("k"),
        upload,
    };
    assert_eq!(cluster.change(abort.clone()), Ok(Outcome::Done));
    assert_eq!(cluster.change(abort), Err(Refusal::NoSuchUpload));
    assert_eq!(
        cluster.change(put_part(upload, 2, b"b")),
        Err(Refusal::NoSuchUpload)
    );
    cluster.empty_trash();
    assert_eq!(cluster.tables.count(Table::Bodies).unwrap(), 0);
    assert_eq!(cluster.change(remove), Ok(Outcome::Done));
}

#[test]
fn lists_have_groups_and_pages() {
    let mut cluster = new_cluster();
    for key in ["a/1", "a/2", "a/3/4", "b", "c/1", "c/2", "d"] {
        cluster.put(key, b"x").unwrap();
    }
    #[rustfmt::skip]
    let cases = [
        // prefix, delimiter, after, limit, entries, whether there are more
        ("",   "",  "",    10, "a/1 a/2 a/3/4 b c/1 c/2 d", false),
        ("",   "",  "a/2", 2,  "a/3/4 b", true),
        ("",   "/", "",    10, "a/+ b c/+ d", false),
        ("",   "/", "",    1,  "a/+", true),
        ("",   "/", "a/",  1,  "b", true),
        ("",   "/", "a/2", 2,  "b c/+", true),
        ("",   "/", "c/",  1,  "d", false),
        ("a/", "/", "",    10, "a/1 a/2 a/3/+", false),
        ("a/", "/", "a/2", 1,  "a/3/+", false),
        ("c",  "",  "d",   10, "", false),
        ("x",  "/", "",    10, "", false),
        ("",   "",  "",    0,  "", false),
    ];
    for (prefix, delimiter, after, limit, entries, more) in cases {
        let query = ListRequest {
            what: Listed::Current,
            prefix: prefix.into(),
            delimiter: delimiter.into(),
            after: after.into(),
            after_place: None,
            limit,
        };
        let page = query::browse(&cluster.tables, &name("a").bucket, &query).unwrap();
        let show = |entry: &Entry| match entry {
            Entry::CommonPrefix(group) => format!("{}+", String::from_utf8_lossy(group)),
            Entry::Version { key, .. } | Entry::Upload { key, .. } => {
                String::from_utf8_lossy(key).into_owned()
            }
        };
        let shown: Vec<String> = page.entries.iter().map(show).collect();
        assert_eq!(
            (shown.join(" "), page.more),
            (entries.to_string(), more),
            "{query:?}"
        );
    }
    let other = BucketName::parse("other").unwrap();
    assert_eq!(query::bucket(&cluster.tables, &other).unwrap(), None);
}

#[test]
fn uploads_are_listed_in_the_order_of_their_beginning() {
    let mut cluster = new_cluster();
    let first = begin(&mut cluster, "k");
    let second = begin(&mut cluster, "k");
    let mut query = ListRequest {
        what: Listed::Uploads,
        prefix: vec![],
        delimiter: vec![],
        after: vec![],
        after_place: None,
        limit: 1,
    };
    let mut found = Vec::new();
    loop {
        let page = query::browse(&cluster.tables, &name("k").bucket, &query).unwrap();
        for entry in page.entries {
            let Entry::Upload { key, id, .. } = entry else {
                panic!("{entry:?}");
            };
            query.after = key;
            query.after_place = Some(id);
            found.push(id);
        }
        if !page.more {
            break;
        }
    }
    assert_eq!(found, [first, second]);
}
