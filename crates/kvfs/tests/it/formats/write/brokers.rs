//! Adds message brokers to the golden store, so that later releases accept the same URLs.

use std::fs;

use harness::RoleCluster;

use super::{Request, User, command, run};

/// No event is ever sent to these targets, so the golden store calls no address.
const TARGETS: &str = r#"
[targets.kafka-1]
url = "kafka+tls://127.0.0.1:1,[::1]:1/up.loads_1?sasl=scram-sha-512"
token_file = "broker.login"
ca = "ca.pem"
accounts = ["*"]

[targets.kafka-_]
url = "kafka://127.0.0.1:1/uploads"
accounts = ["*"]

[targets.amqp-1]
url = """amqps://127.0.0.1:1/v%2Fhost?exchange=s3&routing-key=a%20b&exchange-type=topic\
  &durable=on&auto-delete=on&internal=off&mandatory=off"""
token_file = "broker.login"
accounts = ["*"]
"#;

/// Needs the file `ca.pem` of [`super::target_ca`]. A dry run of the file that has set the targets
/// parses their URLs, compares their logins, and must find no change.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let data = store.dir.join("kvfs-data");
    fs::write(data.join("broker.login"), "ann:sésame: @ouvre\n").unwrap();
    fs::write(data.join("brokers.toml"), TARGETS).unwrap();
    run(&store.dir, &["apply", "kvfs-data/brokers.toml"]);

    let rules = ["1:kafka", "_:kafka", "1:amqp"].map(|id| {
        format!(
            "<QueueConfiguration><Queue>arn:minio:sqs::{id}</Queue>\
             <Event>s3:ObjectCreated:*</Event></QueueConfiguration>"
        )
    });
    let rules = rules.concat();
    let rules = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
    let owner = User::create(store, "publisher");
    owner.send("PUT published", &[], "");
    owner.send("PUT published?notification", &[], &rules);
    vec![
        command("apply kvfs-data/brokers.toml --dry-run"),
        owner.later("GET published?notification"),
    ]
}
