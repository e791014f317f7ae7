//! The commands that register message brokers, and what they show of a login.

use anyhow::Result;
use harness::{Servers, eventually};
use serde_json::json;
use tokio::net::TcpListener;

use crate::one_key::Laptop;

const PASSWORD: &str = "hidden";

/// Returns the address of a server that closes each connection at once.
async fn broken_broker() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    Ok(address)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_register_brokers_and_never_show_a_password() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    let operator = Laptop::new(
        &servers[0],
        &root.json("user add ops --policy KvfsOperator"),
    );
    let says = |line: &str, code, part: &str| {
        let text = root.says(line, code, part);
        assert!(!text.contains(PASSWORD), "{line}: {text}");
    };
    let host = broken_broker().await?;
    // This is how Notepad saves a file.
    root.write("login", &format!("\u{feff}ann:{PASSWORD}: @ä\r\n"));
    root.write("plain", &format!("ann:{PASSWORD}: @ä"));
    root.write("word", PASSWORD);
    says("certs dev certs", 0, "");
    says("mb photos", 0, "");

    for (name, scheme, tls, rest) in [
        ("orders", "kafka", "kafka+tls", "/uploads"),
        ("jobs", "amqp", "amqps", "?exchange=s3"),
    ] {
        let url = format!("{scheme}://{host}{rest}");
        let with_password = format!("{scheme}://ann:{PASSWORD}@{host}{rest}");
        let add = format!("target add {name} {url}");
        says(&format!("target add x {with_password}"), 2, "USER:PASSWORD");
        says(&format!("{add} --token-file word"), 2, "USER:PASSWORD");
        says(&format!("{add} --key-file login"), 1, "--token-file");
        says(&format!("{add} --ca certs/ca.pem"), 2, tls);
        let secure = format!("target add {name} {tls}://{host}{rest} --ca certs/ca.pem");
        says(&secure, 0, "its test has failed");
        says(&format!("{add} --token-file login"), 0, "");
        says(&add, 2, "has a token, so give it again");
        says("target list", 0, &format!("sqs:::{name}  {url}"));
        says(&format!("bucket notify photos --target {name}"), 0, name);
        operator.says(&add, 4, "");

        let file = |url: &str| format!("[targets.{name}]\nurl = '{url}'\ntoken_file = 'plain'\n");
        root.write("same.toml", &file(&url));
        assert_eq!(root.json("apply same.toml --dry-run")["changes"], json!([]));
        root.write("bad.toml", &file(&with_password));
        says("apply bad.toml --dry-run", 2, "USER:PASSWORD");
    }

    says("put file photos/a", 0, "");
    eventually("both targets have a problem", || async {
        let readers = root.json("status")["readers"].clone();
        let has_problem = |nth: usize| readers[nth]["problem"].is_string();
        anyhow::ensure!(has_problem(0) && has_problem(1), "{readers}");
        Ok(())
    })
    .await?;
    says("status --verbose", 0, "orders of photos: 1 change waiting");
    says("events", 0, "orders");
    says("events --json", 0, "jobs");
    assert!(!servers[0].log().contains(PASSWORD));
    Ok(())
}
