//! `kvfs cluster rotate-credentials` replaces a leaked `client.toml` for good, and `kvfs kms
//! rewrap` says how long the old master key is needed.

use admin_api::endpoints::{ACCESS_KEYS, BACKUP_HISTORY, STATUS, URL_KEYS};
use admin_api::keys::access_key_id;
use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use bootstrap::client_file::ClientFile;
use client::HttpAdmin;
use harness::{Machine, RANDOM_SECRET, Servers, scenario};
use tokio::process::Command;

use super::contents::{BUCKET, check, put, put_and_back_up, put_encrypted, warning};

const ROTATE: [&str; 2] = ["cluster", "rotate-credentials"];
const ROLL_BACK: [&str; 5] = ["cluster", "recover", "--from", "target", "--rollback"];

/// A token can have characters beyond ASCII.
const TOKEN: &str = "the admin token in the settings of Köln";

#[test]
fn rotation_needs_the_secret_and_reaches_a_server_that_was_off() {
    scenario::run(&[], async {
        let mut servers = Servers::new(3, 1)?;
        servers.set("KVFS_ADMIN_TOKEN", TOKEN);
        servers.start().await?;
        servers.until_led().await?;
        put(&servers[0], 0..1).await?;
        let leaked = client_file(&servers[0])?;

        let refused = run(&servers[0], "not the secret of this store", &ROTATE).await;
        let refused = refused.err().context("a wrong secret was accepted")?;
        ensure!(refused.to_string().contains("is not that of the server"));
        ensure!(!servers[0].run(&ROTATE).await?.status.success());
        ensure!(client_file(&servers[0])?.to_text()? == leaked.to_text()?);

        servers[2].stop().await?;
        let first = &servers[0];
        // The command fails during an election, and can then be repeated.
        let rotate = || run(first, RANDOM_SECRET, &ROTATE);
        let said = first.eventually("the rotation is done", rotate).await?;
        ensure!(said.contains("KVFS_ADMIN_TOKEN on a, b:"), "{said}");
        ensure!(said.contains("c has not responded"), "{said}");

        // This server still has the old files, and the revoked token in its settings.
        servers[2].start().await?;
        for nth in 0..3 {
            is_replaced(&servers[nth], &leaked).await?;
        }
        ensure!(servers[2].log().contains("KVFS_ADMIN_TOKEN is ignored"));

        // `docker exec` gives a command the settings of its server.
        let mut command = Command::new(&servers[0].binary);
        command.args(["keys", "list"]).current_dir(&servers[0].dir);
        let output = command.env_clear().env("KVFS_ADMIN_TOKEN", TOKEN).output();
        let output = output.await?;
        ensure!(output.status.success(), "{output:?}");

        let chosen = "a new token in the settings";
        servers[2].stop().await?;
        servers[2].set("KVFS_ADMIN_TOKEN", chosen).start().await?;
        ensure!(servers[2].admin_token()? == chosen);
        Ok(())
    });
}

#[test]
fn store_says_how_to_replace_its_built_in_key() {
    const REMEDY: &str = "`kvfs cluster rotate-credentials`";
    async fn says_remedy(server: &Machine, line: &str, succeeds: bool) -> Result<()> {
        let output = server.run(&Vec::from_iter(line.split(' '))).await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        let is_right = output.status.success() == succeeds && text.contains(REMEDY);
        ensure!(is_right, "{line}: {text}");
        Ok(())
    }
    async fn all_say_remedy(server: &Machine) -> Result<()> {
        let share = format!("share {BUCKET}/x");
        let upload_link = format!("{share} --upload");
        let du = format!("du {BUCKET}");
        for (line, succeeds) in [
            ("status", true),
            ("doctor", true),
            ("user list", false),
            (&share, false),
            (&upload_link, false),
            (&du, false),
            ("keys env", false),
        ] {
            let check = || says_remedy(server, line, succeeds);
            server.eventually(line, check).await?;
        }
        Ok(())
    }

    scenario::run(&[], async {
        let mut servers = Servers::started(1, 1).await?;
        put(&servers[0], 0..1).await?;
        let secret = client_file(&servers[0])?.access_secret;
        let id = access_key_id(&secret.context("no access key")?);

        // Another key is no reason for the warning.
        let other = servers[0].kvfs(&["keys", "create", "admin"]).await?;
        let removal = format!("keys remove {}", other["id"].as_str().context("no id")?);
        ensure!(says_remedy(&servers[0], &removal, true).await.is_err());

        for verb in ["disable", "remove"] {
            says_remedy(&servers[0], &format!("keys {verb} {id}"), true).await?;
            all_say_remedy(&servers[0]).await?;
            // This upload uses the native API.
            std::fs::write(servers[0].dir.join(verb), "content")?;
            says_remedy(&servers[0], &format!("cp {verb} s3://{BUCKET}/"), true).await?;
        }
        // A start takes the removed key out of the client file.
        servers.stop().await?;
        servers.start().await?;
        let server = &servers[0];
        all_say_remedy(server).await?;

        run(server, RANDOM_SECRET, &ROTATE).await?;
        let is_mended = || async {
            server.kvfs(&["user", "list"]).await?;
            server.kvfs(&["keys", "env"]).await?;
            let status = server.admin()?.fetch(&STATUS).await?;
            ensure!(warning(&status, WarningCode::BuiltInKey).is_none());
            Ok(())
        };
        server
            .eventually("the commands work again", is_mended)
            .await
    });
}

#[test]
fn rollback_does_not_revive_rotated_credentials() {
    scenario::run(&[], async {
        let servers = Servers::started(1, 1).await?;
        let server = &servers[0];
        put(server, 0..1).await?;
        let first = client_file(server)?;
        back_up(server).await?;

        run(server, RANDOM_SECRET, &ROTATE).await?;
        let second = client_file(server)?;
        run(server, RANDOM_SECRET, &ROTATE).await?;
        let token = server.admin_token()?;

        let dry_run = [&ROLL_BACK[..], &["--dry-run", "--output", "json"][..]].concat();
        let plan = run(server, RANDOM_SECRET, &dry_run).await?;
        let revoked = first.access_secret.as_deref().map(access_key_id);
        let revoked = revoked.context("no access key")?;
        ensure!(plan.contains("returning_keys"), "{plan}");
        ensure!(!plan.contains(revoked.as_str()), "{plan}");

        run(server, RANDOM_SECRET, &ROLL_BACK).await?;
        check(server, 0..1).await?;
        is_replaced(server, &first).await?;
        is_replaced(server, &second).await?;
        ensure!(server.admin_token()? == token);
        Ok(())
    });
}

#[test]
fn rotation_rollback_and_resumption_are_in_the_audit_log() {
    scenario::run(&[], async {
        let mut servers = Servers::started(1, 1).await?;
        let file = servers.home.path().join("audit.log");
        servers.stop().await?;
        servers.set("KVFS_S3_AUDIT_LOG", &file.display().to_string());
        servers.start().await?;
        let server = &servers[0];
        put(server, 0..1).await?;
        back_up(server).await?;

        run(server, RANDOM_SECRET, &ROTATE).await?;
        run(server, RANDOM_SECRET, &ROLL_BACK).await?;
        run(server, RANDOM_SECRET, &["cluster", "resume"]).await?;
        run(server, RANDOM_SECRET, &["cluster", "recover"]).await?;

        let has_all = || async {
            let log = std::fs::read_to_string(&file)?;
            for (path, subject) in [
                (admin_api::keys::credentials::ROTATE.path, ""),
                (
                    admin_api::recovery::restore::RESTORE.path,
                    r#""subject":"rollback, "#,
                ),
                (
                    admin_api::recovery::restore::RESUME.path,
                    r#""subject":"resume""#,
                ),
                (admin_api::endpoints::RECOVER.route.path, ""),
            ] {
                let resource = format!("\"POST {path}\"");
                let parts = [resource.as_str(), subject, r#""status":200"#];
                let is_wanted = |line: &str| parts.iter().all(|part| line.contains(*part));
                ensure!(log.lines().any(is_wanted), "no line has {parts:?}:\n{log}");
            }
            anyhow::Ok(log)
        };
        let log = server.eventually("the log has all lines", has_all).await?;
        let is_challenge = |line: &str| {
            line.contains(admin_api::recovery::restore::CHALLENGE.path)
                && line.contains(r#""status":200"#)
        };
        ensure!(!log.lines().any(is_challenge), "{log}");
        Ok(())
    });
}

#[test]
fn rewrap_waits_for_new_backups_and_always_asks_to_keep_the_old_key() {
    scenario::run(&[], async {
        let mut servers = Servers::started(1, 3).await?;
        put(&servers[0], 0..1).await?;
        put_encrypted(&servers[0], 1..2).await?;
        let file = servers.home.path().join("master.key");
        std::fs::write(&file, RANDOM_SECRET)?;
        servers.stop().await?;
        servers.set("KVFS_MASTER_KEY_FILE", &file.display().to_string());
        servers.start().await?;
        let server = &servers[0];
        put_and_back_up(server, 2).await?;
        let before = server.admin()?.fetch(&STATUS).await?.consensus.applied;

        let rewrap = async |options: &str| -> Result<String> {
            let line = format!("kms rewrap {options}");
            let output = server.run(&Vec::from_iter(line.split(' '))).await?;
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            ensure!(output.status.success(), "{output:?}");
            ensure!(said.contains("keep a copy of the old master key"), "{said}");
            ensure!(said.contains("restore points"), "{said}");
            Ok(said)
        };
        let said = rewrap("--root file --wait 2m").await?;
        ensure!(said.contains("no longer need"), "{said}");
        let status = server.admin()?.fetch(&STATUS).await?;
        ensure!(warning(&status, WarningCode::BackupOutdated).is_none());
        let backups = server.admin()?.fetch(&BACKUP_HISTORY).await?.on_nodes;
        let backups = backups.context("no backups")?.history;
        ensure!(backups.iter().all(|backup| backup.index > before));

        let said = rewrap("--root cluster --output json").await?;
        ensure!(!said.contains("no longer need"), "{said}");
        Ok(())
    });
}

/// Makes one restore point in the directory `target`.
async fn back_up(server: &Machine) -> Result<()> {
    let key = run(server, RANDOM_SECRET, &["backup", "add", "site"]).await?;
    std::fs::write(server.dir.join("site.key"), key)?;
    std::fs::create_dir(server.dir.join("target"))?;
    let line = format!(
        "backup run target --from http://{} --key site.key --once",
        server.address
    );
    run(server, RANDOM_SECRET, &Vec::from_iter(line.split(' '))).await?;
    Ok(())
}

/// Runs a command that has a cluster secret. Returns its output, or fails with its messages.
async fn run(machine: &Machine, secret: &str, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(&machine.binary);
    command.args(arguments).current_dir(&machine.dir);
    command.env_clear().env("KVFS_CLUSTER_SECRET", secret);
    let output = command.kill_on_drop(true).output().await?;
    let messages = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "kvfs {arguments:?}: {messages}");
    Ok(String::from_utf8(output.stdout)?)
}

fn client_file(machine: &Machine) -> Result<ClientFile> {
    Ok(ClientFile::read(&machine.data_dir().join("client.toml"))?)
}

/// Checks that the server refuses all three credentials of the `old` file, and accepts those of its
/// current file.
async fn is_replaced(machine: &Machine, old: &ClientFile) -> Result<()> {
    let object = format!("{BUCKET}/0");
    for line in [format!("get {object} fetched"), "user list".into()] {
        let words = Vec::from_iter(line.split(' '));
        let works = || run(machine, RANDOM_SECRET, &words);
        machine.eventually("a command works", works).await?;
    }

    let token = old.admin_token.clone().context("no admin token")?;
    let addresses = vec![machine.address.clone()];
    let with_token = HttpAdmin::new(harness::http(), addresses, token);
    let refused = with_token.fetch(&STATUS).await.err();
    let refused = refused.context("the old admin token works")?.to_string();
    ensure!(refused.contains("missing or wrong"), "{refused}");

    let admin = machine.admin()?;
    let url_keys = admin.fetch(&URL_KEYS).await?.kids;
    let current = client_file(machine)?;
    ensure!(url_keys.len() == 1 && url_keys[0].kid == current.kid);
    ensure!(current.kid != old.kid && current.secret != old.secret);

    let keys = admin.fetch(&ACCESS_KEYS).await?;
    let is_registered = |file: &ClientFile| {
        let id = file.access_secret.as_deref().map(access_key_id);
        id.map(|id| keys.iter().any(|key| key.id == id))
    };
    ensure!(is_registered(old) == Some(false), "{keys:?}");
    ensure!(is_registered(&current) == Some(true), "{keys:?}");
    Ok(())
}
