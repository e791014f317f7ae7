//! `kvfs cluster token`: prints what another machine needs to join, including the cluster secret.

mod settings_file;

use std::collections::BTreeSet;
use std::path::Path;

use admin_api::AdminError;
use admin_api::endpoints::responses::Server;
use admin_api::endpoints::{LOCAL_STATUS, SERVER_SETTINGS};
use anyhow::{Context, Result, bail};
use bootstrap::seal::SealError;
use bootstrap::shell;
use bootstrap::text::variable;
use bootstrap::{Secret, text};
use clap::Args;
use client::HttpAdmin;
use domain::member::is_server_name;
use domain::registry::NodeState;
use membership::settings::GivenSettings;
use serde_json::json;

use self::settings_file::{NewServer, SettingsFile};
use super::{list, of_other_role};
use crate::errors::WrongUsage;
use crate::output::terminal::OneLine;
use crate::package;
use crate::session::Session;

/// The arguments of `kvfs cluster token`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs cluster token --name b | ssh b 'cd /etc/kvfs && umask 077 &&
    cat > new.env && test -s new.env && mv new.env server.env'
  kvfs cluster token --name b /mnt/d1 /mnt/d2 /mnt/d3      for a machine with other disks

Run this on a server. It changes nothing in the cluster.")]
pub struct Token {
    /// Print all settings for the server with this name, as a file of environment variables. Give
    /// a new name to add a server, or the name of a dead server to replace it.
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Mount points of the disks on the new machine. Default: those of the dead server, or else
    /// those of this server.
    #[arg(value_name = "DISK", requires = "name", value_parser = parse_disk)]
    disks: Vec<String>,
}

impl Token {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self.name {
            Some(name) => print_settings(session, name, self.disks).await,
            None => print_command(session).await,
        }
    }
}

/// Returns the cluster secret that the server has generated, or else the one from the environment
/// or from the settings of the Debian package.
pub(super) fn secret(session: &Session<'_>) -> Result<Secret> {
    // The client file, which has the store's address and credentials, is in the data directory of
    // its server, unless somebody has copied it.
    let client_file = session.store.client_path();
    let generated = |path: &Path| path.with_file_name("secrets").join("cluster");
    let stored = || bootstrap::secrets::read(&generated(client_file.as_deref()?)).ok();
    let secret = stored()
        .or(session.cluster_secret()?)
        .or_else(|| configured(session, "KVFS_CLUSTER_SECRET"));

    let is_on_server = client_file.as_deref().is_some_and(|path| {
        path.with_file_name("server.toml").exists() && !generated(path).exists()
    });
    secret.context(if is_on_server {
        "this server gets the cluster secret from its settings, so its data directory has no copy. \
         Set KVFS_CLUSTER_SECRET to the value in those settings, and run this command again"
    } else {
        "this command cannot read the cluster secret from here: run this on a server, with \
         `--client DATA-DIR/client.toml`"
    })
}

/// Returns the secret of the setting `name` from the file that `NAME_FILE` names, or from the
/// settings of the Debian package.
pub(super) fn configured(session: &Session<'_>, name: &str) -> Option<Secret> {
    let client_file = session.store.client_path();
    let of_package = |name: &str| package::setting_of(client_file.as_deref()?, name);
    let of_file = format!("{name}_FILE");
    let value = match variable(&of_file).or_else(|| of_package(&of_file)) {
        // Like the server, also look where Docker and Podman mount secrets. If the file cannot be
        // read, the caller's error says how to pass the secret.
        Some(path) => text::read(Path::new(&path))
            .or_else(|_| text::read(&Path::new("/run/secrets").join(&path)))
            .ok()?,
        None => of_package(name)?,
    };
    Secret::new(&value).ok()
}

async fn print_command(session: &mut Session<'_>) -> Result<()> {
    let join = list(&session.admin()?).await?.join;
    let secret = secret(session)?.expose_text();
    session.show(&json!({ "secret": secret, "join": join }), |out, _| {
        let secret = shell::quote(&secret);
        writeln!(
            out,
            "KVFS_CLUSTER_SECRET={secret} kvfs server --join {join} DISK..."
        )
    })
}

async fn print_settings(session: &mut Session<'_>, name: String, disks: Vec<String>) -> Result<()> {
    let admin = session.admin()?;
    let local = admin.fetch(&LOCAL_STATUS).await.map_err(of_other_role)?;
    let secret = secret(session)?;
    let given = given_settings(&admin, &secret).await?;

    // Without a leader, the metadata cannot be read, but the server still knows its peers.
    let servers = if local.leader.is_some() {
        list(&admin).await?.servers
    } else {
        let known = local.servers.into_iter().map(|server| Server {
            name: server.name,
            address: server.address,
            is_up: server.is_up,
            ..Server::default()
        });
        known.collect()
    };
    let (same, others): (Vec<_>, Vec<_>) =
        servers.into_iter().partition(|server| server.name == name);
    let replaced = same.first();
    if name == local.server || replaced.is_some_and(|server| server.is_up) {
        bail!(AdminError::Conflict(format!(
            "the server {name} is running, and two machines must not have one name. Choose a new \
             name to add a server, or stop {name} to replace it"
        )));
    }

    let new = NewServer {
        disks: Some(disks)
            .filter(|disks| !disks.is_empty())
            .or_else(|| mount_points(replaced?)),
        domain: replaced.and_then(failure_domain),
        peers: others
            .into_iter()
            .filter_map(|other| other.address)
            .collect(),
        name,
    };
    let file = SettingsFile::new(given, &secret.expose_text(), &new).map_err(WrongUsage)?;
    let name = &new.name;
    if replaced.is_some() {
        eprintln!(
            "note: these settings replace the server {name}. Make sure that its old machine stays \
             switched off"
        );
    } else if local.leader.is_some() {
        eprintln!("note: these settings add the new server {name}");
    } else {
        eprintln!(
            "warning: the cluster has no leader, so kvfs cannot tell whether it has had a server \
             {name}"
        );
    }
    for remark in &file.remarks {
        eprintln!("{}", OneLine(remark));
    }
    let value = json!({ "name": name, "replaces": replaced.is_some(), "file": file.text });
    session.show(&value, |out, _| write!(out, "{}", file.text))
}

async fn given_settings(admin: &HttpAdmin, secret: &Secret) -> Result<GivenSettings> {
    let response = admin.fetch(&SERVER_SETTINGS).await;
    let response = response.map_err(super::of_other_role)?;
    match GivenSettings::open(&response, secret) {
        Err(SealError::OtherKey) => bail!(AdminError::Refused(
            "this command has found another cluster secret than the running server uses. Set \
             KVFS_CLUSTER_SECRET to the value with which the server was started"
                .into()
        )),
        opened => opened.context("the server's settings cannot be read"),
    }
}

/// Returns the mount points of the disks that a server is meant to use, if all of them are known.
fn mount_points(server: &Server) -> Option<Vec<String>> {
    let mut disks = Vec::from_iter(&server.disks);
    disks.retain(|disk| disk.state == NodeState::In);
    disks.sort_by_key(|disk| disk.disk_id());
    let paths = disks.into_iter().map(|disk| {
        let (_, path) = disk.disk.as_deref()?.split_once(':')?;
        path.starts_with('/').then(|| path.to_string())
    });
    let paths: Vec<_> = paths.collect::<Option<_>>()?;
    (!paths.is_empty()).then_some(paths)
}

/// Returns the failure domain that all disks of a server share, unless it is the server itself.
fn failure_domain(server: &Server) -> Option<String> {
    let mut domains: BTreeSet<_> = server.disks.iter().map(|disk| &disk.domain).collect();
    let domain = domains.pop_first()?;
    (domains.is_empty() && !domain.is_empty() && *domain != server.name).then(|| domain.clone())
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let name = Some(text.to_ascii_lowercase()).filter(|name| is_server_name(name));
    name.ok_or("expected up to 63 letters, digits and dashes")
}

fn parse_disk(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with('/') && !text.contains(',');
    is_valid
        .then(|| text.into())
        .ok_or("expected one full path, such as /mnt/d1")
}
