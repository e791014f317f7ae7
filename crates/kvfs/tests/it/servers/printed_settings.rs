//! Servers that start with the output of `kvfs cluster token --name` join the cluster.

use admin_api::endpoints::{SERVER_SETTINGS, SERVERS};
use anyhow::{Context, Result, ensure};
use harness::{Machine, RANDOM_SECRET, Servers, scenario};
use tokio::process::Command;

use super::contents::{check, put};

#[test]
fn new_and_replacement_servers_join_with_the_printed_settings() {
    scenario::run(&[], async {
        // The first server has a generated secret, and no join list.
        let mut servers = Servers::new(3, 1)?;
        let disks = [1, 2].map(|nth| servers[nth].disks[0].display().to_string());
        servers[0]
            .set("KVFS_CLUSTER_SECRET", "")
            .set("KVFS_JOIN", "")
            .set("KVFS_DOMAIN", "rack-1")
            .set("KVFS_METRICS_TOKEN", r#"it's a "token" for $5 \ `id`"#)
            .start()
            .await?;
        put(&servers[0], 0..3).await?;

        for (nth, disk) in (1_usize..).zip(&disks) {
            let (file, remarks) = token(&servers[0], &[&servers[nth].name(), disk]).await?;
            ensure!(remarks.contains("add the new server"), "{remarks}");
            ensure!(remarks.contains("warning: KVFS_DOMAIN=rack-1"), "{remarks}");
            use_settings(&mut servers[nth], &file).await?;

            let variables = &servers[nth].variables;
            ensure!(!variables.contains_key("KVFS_DOMAIN"), "{file}");
            let name = "KVFS_METRICS_TOKEN";
            ensure!(
                variables.get(name) == servers[0].variables.get(name),
                "{file}"
            );
        }
        servers.start().await?;
        servers.until_led().await?;
        let named = servers[0].until("the disk of c has a name", |status| {
            let mut names = status.nodes.iter().filter_map(|node| node.disk.as_ref());
            names.any(|name| name.ends_with(&disks[1]))
        });
        named.await?;
        check(&servers[2], 0..3).await?;

        let running = servers[0].run(&["cluster", "token", "--name", "c"]).await?;
        let error = String::from_utf8_lossy(&running.stderr);
        ensure!(error.contains("the server c is running"), "{error}");
        ensure!(!running.status.success() && running.stdout.is_empty());

        // The replacement gets the disk of the dead server, and not that of the first server.
        servers[2].exchange()?;
        std::fs::create_dir(&disks[1])?;
        let first = &servers[0];
        let printed = first.eventually("c can be replaced", || async {
            let (file, remarks) = token(first, &["c"]).await?;
            // During an election, the command cannot look up the dead server's disks.
            ensure!(file.contains(&disks[1]), "{file}");
            Ok((file, remarks))
        });
        let (file, remarks) = printed.await?;
        ensure!(remarks.contains("replace the server c"), "{remarks}");
        use_settings(&mut servers[2], &file).await?;
        servers[2].spawn()?;

        let first = &servers[0];
        let joined = first.eventually("c has taken its old place", || async {
            let all = first.admin()?.fetch(&SERVERS).await?.servers;
            ensure!(
                all.len() == 3 && all.iter().all(|server| server.is_up),
                "{all:?}"
            );
            Ok(())
        });
        joined.await?;
        check(&servers[2], 0..3).await
    });
}

#[test]
fn printing_the_settings_needs_the_cluster_secret() {
    scenario::run(&[], async {
        let servers = Servers::started(1, 1).await?;
        let server = &servers[0];
        let response = server.admin()?.fetch(&SERVER_SETTINGS).await?;
        let password = domain::id::hex(harness::ROOT_PASSWORD.as_bytes());
        ensure!(!response.sealed.contains(&password));

        let cases = [
            ("", Some("Set KVFS_CLUSTER_SECRET")),
            (
                "the secret of another store",
                Some("another cluster secret"),
            ),
            (RANDOM_SECRET, None),
        ];
        for (secret, refusal) in cases {
            let mut command = Command::new(&server.binary);
            command.args(["cluster", "token", "--name", "b"]);
            command.current_dir(&server.dir).env_clear();
            let output = command.env("KVFS_CLUSTER_SECRET", secret).output().await?;
            let file = String::from_utf8_lossy(&output.stdout);
            let error = String::from_utf8_lossy(&output.stderr);

            ensure!(output.status.success() == refusal.is_none(), "{error}");
            ensure!(refusal.is_none_or(|text| error.contains(text)), "{error}");
            ensure!(file.contains(harness::ROOT_PASSWORD) == refusal.is_none());
            ensure!(!error.contains(harness::ROOT_PASSWORD) && !error.contains(RANDOM_SECRET));
        }
        Ok(())
    });
}

/// Runs `kvfs cluster token --name` with these arguments. Returns the file and the remarks.
async fn token(machine: &Machine, arguments: &[&str]) -> Result<(String, String)> {
    let words = [&["cluster", "token", "--name"], arguments].concat();
    let output = machine.run(&words).await?;
    let remarks = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{remarks}");
    Ok((String::from_utf8(output.stdout)?, remarks))
}

/// Replaces the variables and the disks of a machine by those that a shell reads from `file`.
async fn use_settings(machine: &mut Machine, file: &str) -> Result<()> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ac", &format!("{file}\nexec /usr/bin/env")]);
    let output = shell.env_clear().output().await?;
    ensure!(output.status.success(), "{output:?}");

    machine.variables.clear();
    machine.disks.clear();
    for line in String::from_utf8(output.stdout)?.lines() {
        let (name, value) = line.split_once('=').context("a line has no value")?;
        machine.set(name, value);
    }
    ensure!(machine.variables.contains_key("KVFS_DISKS"), "{file}");

    // All machines of a test are on one host. Each gets its own ports as flags, and here its own
    // data directory.
    let data_dir = machine.data_dir().display().to_string();
    machine
        .set("KVFS_DATA_DIR", &data_dir)
        .set("KVFS_ALLOW_SHARED_DISK", "true");
    Ok(())
}
