//! Adds versions from another site, and the numbers that order them, to the saved store that all
//! later releases must open.

use domain::change::replica::Replica;
use domain::version::number::VersionNumber;
use domain::{ObjectKey, codec};
use harness::RoleCluster;
use s3::replicas::{Action, Item, Reply, Version, digest};

use super::{Request, User};

/// The time of the replicas: 2023-11-14.
const CREATED_MS: u64 = 1_700_000_000_000;

/// Writes a replica whose tags were merged, the replica of a delete marker, and a later version.
/// Another key arrives as expired.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let user = User::create(store, "receiver");
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    user.send("PUT received", &[], "");
    user.send("PUT received?versioning", &[], versioning);

    let replica = Replica {
        number: VersionNumber(0).next(CREATED_MS, 1),
        has_id: true,
        created_ms: CREATED_MS,
        clocks: Default::default(),
    };
    let mut version = Version {
        replica,
        size: 5,
        etag: "5d41402abc4b2a76b9719d911017c592".into(),
        checksum: None,
        headers: vec![("x-amz-meta-color".into(), "red".into())],
        tags: Vec::new(),
        lock: Default::default(),
        is_encrypted: false,
        lifts_hold: false,
    };
    let number = replica.number.next(CREATED_MS, 2);
    send(
        &user,
        "k",
        Action::Marker(Replica { number, ..replica }),
        b"",
    );
    send(&user, "k", Action::Put(version.clone()), b"hello");
    let expiry = Action::Expiry(Replica { number, ..replica });
    send(&user, "expired", expiry, b"");
    send(&user, "expired", Action::Put(version.clone()), b"hello");
    version.tags.push(("site".into(), "b".into()));
    version.replica.clocks.tags = number;
    send(&user, "k", Action::Offer(version), b"");
    user.send("PUT received/k", &[], "written here");

    vec![
        user.later("GET received?versions"),
        user.later("GET received/k"),
        user.later(&format!("GET received/expired?versionId={}", replica.id())),
        user.later(&format!("GET received/k?versionId={}", replica.id())),
    ]
}

fn send(user: &User<'_>, key: &str, action: Action, content: &[u8]) {
    let key = ObjectKey::parse(key.as_bytes()).unwrap();
    let mut batch = codec::encode(&Item { key, action });
    batch.extend_from_slice(content);
    let line = format!("POST received?kvfs-replicas=1&digest={}", digest(&batch));
    let sender = [("x-kvfs-site", "abc"), ("x-kvfs-arrivals", "0")];
    let response = user
        .request(&line, &sender, "")
        .send_bytes(user.store, batch);
    let done = digest(&codec::encode(&vec![Reply::Done]));
    assert_eq!(response["sha256"], done, "{response}");
}
