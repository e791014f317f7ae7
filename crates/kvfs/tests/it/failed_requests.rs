//! The log says why a request has failed.

use domain::ChunkId;

use super::support::{self, Requests, noise};

#[test]
fn cause_is_logged_before_and_after_the_response_has_begun() {
    let store = support::up();
    let (path, body) = ("/v1/o/b/a%0AFORGED", noise(5 << 20, 1));
    assert_eq!(
        store
            .send_request("PUT", path, &[("X-KVFS-W", "3")], &body)
            .status,
        201
    );

    let (first, second) = body.split_at(4 << 20);
    for (chunk, status, message) in [
        (second, 200, "download failed"),
        (first, 502, "request failed"),
    ] {
        let id = ChunkId::of(chunk);
        for node in support::nodes(&store.dir, 3) {
            node.remove(id).unwrap();
        }
        assert_eq!(store.send_request("GET", path, &[], b"").status, status);

        let names_it = |line: &str| line.contains(message) && line.contains(&id.to_string());
        support::until("the log names the chunk", || {
            store.edge().log().lines().any(names_it)
        });
        let log = store.edge().log();
        assert!(!log.contains("\nFORGED"), "{log}");
    }
}
