//! Adds targets with a CA of their own to the golden store, which all later releases must open.

use std::fs;

use harness::RoleCluster;

use super::{Request, command, run};

/// No rule uses these targets, so the golden store calls no address.
const TARGETS: &str = r#"
[targets.private-hook]
url = "https://127.0.0.1:1/"
ca = "ca.pem"

[targets.private-site]
url = "s3+https://127.0.0.1:1"
key = { file = "target.key" }
ca = "ca.pem"
"#;

/// No response contains a CA. So the store keeps the file that has set it, and a dry run of that
/// file must find no change.
pub(super) fn write(store: &RoleCluster) -> Request {
    let data = store.dir.join("kvfs-data");
    run(&store.dir, &["certs", "dev", "certs"]);
    fs::copy(store.dir.join("certs/ca.pem"), data.join("ca.pem")).unwrap();
    fs::write(data.join("target.key"), "id:secret\n").unwrap();
    fs::write(data.join("targets.toml"), TARGETS).unwrap();
    run(&store.dir, &["apply", "kvfs-data/targets.toml"]);
    command("apply kvfs-data/targets.toml --dry-run")
}
