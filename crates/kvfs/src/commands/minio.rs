//! The binary under the names `minio` and `mc`. The crate `minio` translates their arguments.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow};
use bootstrap::settings::{Resolved, Sources};
use cli::terminal::Filter;
use minio::launch::{self, Command, Launch};
use objects::encryption::MasterKeys;
use server::{Config, Peers};

use super::server::prepare_process;
use crate::args::{Cli, LogFormat};
use crate::settings::start_check::Content;
use crate::settings::{Read, Settings, declared};

/// The start of a server under the name `minio`.
pub struct Start {
    /// The server's settings, or the error from reading them.
    pub prepared: Read,
    /// The environment variables, after those of MinIO were translated into those of kvfs.
    pub variables: BTreeMap<String, String>,
}

/// Runs `mc`.
pub async fn client(words: &[String]) -> Result<ExitCode> {
    let output = minio::mc::run(words, cli::container::client_file).await?;
    if !output.is_empty() {
        // Ignore a closed pipe, because the command itself has succeeded.
        writeln!(Filter(std::io::stdout()), "{output}").ok();
    }
    Ok(ExitCode::SUCCESS)
}

/// Translates the arguments of `minio`, and sets the log options in `cli`. The caller has
/// initialized `cli` as a plain `kvfs server`. Returns `None` if the command only prints a text.
pub fn translate(words: &[String], cli: &mut Cli) -> Result<Option<Start>> {
    let sources = declared::sources(cli.config.as_deref())?;
    // Include the settings file, so that MinIO's defaults do not override it.
    let mut variables = sources.file.clone();
    variables.extend(crate::variables::of_process());
    let launch = match launch::translate(words, variables)? {
        Command::Server(launch) => *launch,
        Command::Print(text) => {
            println!("{text}");
            return Ok(None);
        }
    };
    if cli.log.as_deref().is_none_or(str::is_empty) {
        cli.log = launch.log_filter.map(String::from);
    }
    if launch.is_json {
        cli.log_format = LogFormat::Json;
    }

    let variables = launch.variables.clone();
    let lookup = variables.clone();
    let env = Box::new(move |name: &str| lookup.get(name).cloned());
    let prepared = crate::settings::server::read(Sources { env, ..sources })
        .and_then(|read| prepare_process(read, cli.config.as_deref()))
        .and_then(|read| complete(read, launch));
    Ok(Some(Start {
        prepared,
        variables,
    }))
}

/// Adds the parts of MinIO's command line that no kvfs setting can express.
fn complete((mut settings, resolved): (Settings, Vec<Resolved>), launch: Launch) -> Read {
    settings.is_minio = true;
    if let Peers::Gossip(cluster) = &mut settings.config.peers {
        cluster.given = None;
    }
    if let Some(gateway) = &mut settings.config.gateway {
        gateway.tolerance_of_minio = launch.tolerance_of_minio;
    }
    if let Peers::Gossip(cluster) = &mut settings.config.peers
        && let Some(redundancy) = launch.first_redundancy
    {
        cluster.first_redundancy = redundancy;
    }
    settings.extension = launch.extension;
    settings.listed_cluster = launch.cluster;
    settings.only_logs = launch.is_json;
    if let Some(path) = &launch.variables_file {
        settings
            .inputs
            .add("MINIO_CONFIG_ENV_FILE", path, Content::Text);
    }
    if let (Some(path), Some(key)) = (&launch.master_key_file, &launch.master_key) {
        let content = Content::MinioKey(key.clone());
        settings
            .inputs
            .add("MINIO_KMS_SECRET_KEY_FILE", path, content);
    }
    let config = &mut settings.config;
    config.warnings.extend(launch.warnings);
    if launch.only_prepares {
        close_public_ports(config);
    }
    if let Some(gateway) = &mut config.gateway {
        gateway
            .root_key
            .get_or_insert(launch.default_root_key.into());
    }
    if let Some(line) = launch.master_key {
        let keys = config
            .objects
            .as_mut()
            .and_then(|objects| objects.keys.as_mut());
        let keys = keys.context("a server has keys")?;
        keys.master_keys = MasterKeys::parse(line.as_bytes()).map_err(|why| anyhow!(why))?;
        keys.master_keys
            .check_first()
            .map_err(|why| anyhow!("MINIO_KMS_SECRET_KEY: {why}"))?;
    }
    if let Some(files) = launch.minio_files.filter(|_| launch.only_prepares) {
        super::owner::become_minio(&files, &launch.own_directories, &settings)?;
    }
    Ok((settings, resolved))
}

/// Moves the listeners to free ports on the loopback interface, where only local commands such as
/// `kvfs status` reach them.
fn close_public_ports(config: &mut Config) {
    const PRIVATE: &str = "127.0.0.1:0";
    config.addr = PRIVATE.into();
    if let Some(gateway) = &mut config.gateway {
        gateway.website_addr = None;
    }
    if let Peers::Gossip(cluster) = &mut config.peers {
        cluster.cluster_addr = PRIVATE.into();
        cluster.second_addr = None;
        cluster.advertise = None;
    }
}
