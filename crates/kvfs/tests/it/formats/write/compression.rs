//! The compressed objects of a golden store, which is saved so that all later releases must open
//! it.

use harness::RoleCluster;
use serde_json::Value;

use super::{Request, User, command, run};

/// Writes both settings, and compressed objects with and without encryption and parts.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let kvfs = |line: &str| run(&store.dir, &line.split(' ').collect::<Vec<_>>()).stdout;
    let is_compressed = |key: &str| {
        let record = kvfs(&format!("inspect compressed/{key} --output json"));
        serde_json::from_slice::<Value>(&record).unwrap()["compressed_bytes"].is_u64()
    };
    let owner = User::create(store, "thrifty");
    owner.send("PUT compressed", &[], "");
    // This stores the row of the store-wide setting. It ends as `off`, so that the other examples
    // keep their chunks.
    kvfs("cluster compression on");
    kvfs("cluster compression off");
    kvfs("bucket compression compressed with-encryption");

    // The content is compressed in blocks of 128 KiB. Two blocks shrink. The third has only 6
    // bytes, and is stored raw.
    let text: String = (0..26_215)
        .map(|nth| format!("line {:04}\n", nth / 100))
        .collect();

    // The gateway learns of the setting a moment later.
    let mut deadline = harness::Deadline::default();
    loop {
        owner.send(
            "PUT compressed/encrypted",
            &[("x-amz-server-side-encryption", "AES256")],
            &text,
        );
        if is_compressed("encrypted") {
            break;
        }
        assert!(deadline.pause(), "the object was not compressed");
    }
    owner.send("PUT compressed/plain", &[], &text);
    let (upload, document) = owner.upload("compressed/parts", &[text.repeat(20), "end".into()]);
    owner.send(&format!("POST {upload}"), &[], &document);
    assert!(is_compressed("plain") && is_compressed("parts"));

    let mut requests = vec![command("bucket compression compressed")];
    for key in ["plain", "encrypted", "parts"] {
        let line = format!("GET compressed/{key}");
        for range in ["bytes=0-29", "bytes=131060-131089", "bytes=-30"] {
            requests.push(Request::S3(owner.request(&line, &[("range", range)], "")));
        }
    }
    requests
}

/// Writes objects that a rewrite has compressed: a whole one, an old version, and one with a part
/// that is too short for compression.
pub(super) fn write_rewritten(store: &RoleCluster) -> Vec<Request> {
    let kvfs = |line: &str| run(&store.dir, &line.split(' ').collect::<Vec<_>>()).stdout;
    let is_compressed = |key: &str| {
        let record = kvfs(&format!("inspect shrunk/{key} --output json"));
        serde_json::from_slice::<Value>(&record).unwrap()["compressed_bytes"].is_u64()
    };
    let owner = User::create(store, "shrinker");
    owner.send("PUT shrunk", &[], "");
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    owner.send("PUT shrunk?versioning", &[], enabled);

    // The uncompressed chunks are all equal, so they take little space in the golden store.
    let text = "a line of text.\n".repeat(10_000);
    let old = owner.send("PUT shrunk/whole", &[], &text[..8192]);
    let old = old["x-amz-version-id"].as_str().unwrap();
    owner.send("PUT shrunk/whole", &[], &text);
    let (upload, document) = owner.upload("shrunk/parts", &[text.repeat(33), "end".into()]);
    owner.send(&format!("POST {upload}"), &[], &document);
    assert!(!is_compressed("whole") && !is_compressed("parts"));

    kvfs("bucket compression shrunk on");
    kvfs("bucket rewrite shrunk --compress --wait");
    assert!(is_compressed("whole") && is_compressed("parts"));
    vec![
        command("bucket rewrite shrunk --status"),
        owner.later("GET shrunk?versions"),
        owner.later("GET shrunk/whole"),
        owner.later(&format!("GET shrunk/whole?versionId={old}")),
        owner.later("GET shrunk/parts?partNumber=2"),
        Request::S3(owner.request("GET shrunk/parts", &[("range", "bytes=-30")], "")),
    ]
}
