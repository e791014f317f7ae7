//! Commands sign with temporary credentials, from variables and from a profile.

use super::{Shell, Site};
use crate::support::wait;

#[test]
fn commands_send_the_session_token() {
    let site = Site::start(1);
    site.remote.run("mb box");
    site.remote.write("a", "one");
    let issued = wait(async { Ok(site.servers[0].s3().iam("GetSessionToken", &[]).await?) });
    let [id, secret, token] = ["AccessKeyId", "SecretAccessKey", "SessionToken"]
        .map(|name| issued.child("Credentials").get(name));
    let url = format!("http://{}", site.servers[0].address);
    let home = site.remote.dir.to_str().unwrap();
    let mut bare = site.remote.clone();
    bare.variables = vec![
        ("KVFS_ENDPOINT", url.clone()),
        ("XDG_CONFIG_HOME", home.into()),
    ];

    check(
        &with(&bare.with_key(id, secret), &[("KVFS_SESSION_TOKEN", token)]),
        token,
    );

    let invalid = with(&bare.with_key(id, secret), &[("KVFS_SESSION_TOKEN", "x")]);
    invalid.says("ls box", 4, "session token");

    let variables = [
        ("AWS_ACCESS_KEY_ID", id),
        ("AWS_SECRET_ACCESS_KEY", secret),
        ("AWS_SESSION_TOKEN", token),
    ];
    let aws = with(&bare, &variables);
    aws.says("share box/a", 2, "no access key");
    check(&with(&aws, &[("AWS_ENDPOINT_URL", url.as_str())]), token);

    aws.run(&format!(
        "login {url} --id {id} --secret-env AWS_SECRET_ACCESS_KEY"
    ));
    check(&bare, token);

    // A permanent key takes the token of neither the variables nor the profile.
    aws.with_key(harness::ROOT_USER, harness::ROOT_PASSWORD)
        .says("whoami", 0, "root key");
}

fn with(shell: &Shell, variables: &[(&'static str, &str)]) -> Shell {
    let mut shell = shell.clone();
    for &(name, value) in variables {
        shell.variables.push((name, value.into()));
    }
    shell
}

/// Runs a command for each client that signs.
fn check(shell: &Shell, token: &str) {
    shell.run("whoami");
    shell.says("ui", 1, "temporary credentials cannot");
    shell.run("put a box/a");
    assert_eq!(shell.run("get box/a"), "one");
    shell.says("share box/a", 0, &format!("X-Amz-Security-Token={token}"));
    assert_eq!(shell.json("keys env")["AWS_SESSION_TOKEN"], token);
}
