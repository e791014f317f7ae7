//! `kvfs login`, `kvfs logout` and `kvfs whoami`.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use admin_api::caller::{AdminPermission, CallerInfo};
use admin_api::endpoints::CALLER;
use admin_api::{AdminCode, AdminError};
use anyhow::{Context, Result, ensure};
use bootstrap::text::{trimmed, variable};
use clap::Args;
use client::Endpoint;
use serde_json::json;

use super::sources::{Found, Origin, session_token_of};
use super::{Session, admin_client};
use crate::profiles::{DEFAULT, Profile};
use crate::secrets::Existing;

/// The arguments of `kvfs login`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  kvfs login https://s3.example.org                     asks for the access key
  kvfs login https://test.example.org --store staging   for `kvfs --store staging status`
  kvfs login http://10.0.0.7:9000 --id ID --secret-file FILE

The key is saved in ~/.config/kvfs/stores, where only you can read it.")]
pub struct Login {
    /// The URL of the store.
    #[arg(value_parser = url)]
    url: String,
    #[command(flatten)]
    key: Existing,
    /// Trust the CAs in this PEM file, in place of those of the system.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl Login {
    /// Saves the key, if the store accepts it.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let (id, secret) = match self.key.key()? {
            Some(key) => key,
            None => (
                ask("access key id", false)?,
                ask("secret access key", true)?,
            ),
        };
        let ca = self.ca.or(variable("KVFS_TLS_CA").map(PathBuf::from));
        ensure!(
            ca.is_none() || self.url.starts_with("https:"),
            "a CA needs a URL with https://"
        );
        let mut profile = Profile {
            url: self.url,
            session_token: session_token_of(&id),
            access_key_id: id,
            secret_access_key: secret,
            region: None,
            ca: ca.map(std::path::absolute).transpose()?,
        };
        let name = session.store.profile.as_deref().unwrap_or(DEFAULT);
        let caller = admin_client(Found::of_profile(name, profile.clone()))?
            .fetch(&CALLER)
            .await;
        let caller = caller.map_err(|error| explain_failure(error, &profile))?;
        profile.region = Some(caller.region.clone());
        let path = profile.write(name)?;

        let found = session.found()?;
        let sources = [found.endpoint_from, found.key_from];
        if let Some(other) = sources
            .iter()
            .find(|source| !matches!(source, Origin::Profile(_)))
        {
            eprintln!(
                "warning: {other} takes precedence over this login; add `--store {name}` to \
                 commands to use the login"
            );
        }
        let shown = json!({ "url": profile.url, "profile": path, "caller": caller });
        session.show(&shown, |out, _| {
            writeln!(out, "signed in to {} as {}", profile.url, identity(&caller))?;
            writeln!(out, "saved in {}", path.display())
        })
    }
}

/// Puts the likely cause of a failed sign-in before the server's own message.
fn explain_failure(error: AdminError, profile: &Profile) -> anyhow::Error {
    let url = &profile.url;
    let id = &profile.access_key_id;
    let summary = match &error {
        AdminError::Coded(AdminCode::WrongSignature, _) => {
            format!("wrong password (secret access key) for {id:?} at {url}")
        }
        _ => format!("failed to sign in to {url} as {id:?}"),
    };
    anyhow::Error::new(error).context(summary)
}

/// Removes a saved login. Its access key stays valid.
pub(crate) fn logout(session: &mut Session<'_>) -> Result<()> {
    let name = session.store.profile.as_deref().unwrap_or(DEFAULT);
    let is_removed = Profile::remove(name)?;
    session.show(
        &json!({ "profile": name, "removed": is_removed }),
        |out, _| {
            if is_removed {
                writeln!(out, "removed the profile {name}; its key stays valid")
            } else {
                writeln!(out, "there is no profile {name}")
            }
        },
    )
}

/// Shows the address and the identity, and where they come from.
pub(crate) async fn whoami(session: &mut Session<'_>) -> Result<()> {
    let found = session.found()?;
    let url = format!("{}://{}", session.scheme(), session.gateway()?.0);
    let caller = session.as_caller()?.fetch(&CALLER).await;
    let caller = caller.with_context(|| format!("{url}, from {}", found.endpoint_from))?;
    let id = found.key.map(|key| key.id);
    let shown = json!({
        "url": url, "url_from": found.endpoint_from.to_string(), "access_key": id,
        "access_key_from": found.key_from.to_string(),
        "has_admin_token": found.admin_token.is_some(),
        "caller": caller,
    });
    session.show(&shown, |out, _| {
        writeln!(out, "address   {url}, from {}", found.endpoint_from)?;
        writeln!(out, "identity  {}", identity(&caller))?;
        if let Some(id) = &id {
            writeln!(out, "key       {id}, from {}", found.key_from)?;
        }
        if found.prefers_key && found.admin_token.is_some() {
            writeln!(
                out,
                "note      commands for operators use the admin token of the client file"
            )?;
        }
        Ok(())
    })
}

fn identity(caller: &CallerInfo) -> String {
    let permission = match caller.admin {
        AdminPermission::Root if caller.access_key.is_none() => ", with the admin token",
        AdminPermission::Root => ", with the root key",
        AdminPermission::Operate => ", an operator",
        AdminPermission::Monitor => ", who may monitor the store",
        AdminPermission::None => "",
    };
    if caller.name == caller.account {
        format!("the account {}{permission}", caller.name)
    } else {
        format!(
            "{} in the account {}{permission}",
            caller.name, caller.account
        )
    }
}

fn url(text: &str) -> Result<String, &'static str> {
    let endpoint = Endpoint::parse(text.trim_end_matches('/').trim_end_matches("/ui"));
    endpoint
        .map(|endpoint| endpoint.url())
        .ok_or("expected http://HOST:PORT or https://HOST")
}

/// Reads a line from the terminal, or from a pipe.
fn ask(what: &str, is_secret: bool) -> Result<String> {
    let is_terminal = io::stdin().is_terminal();
    if is_terminal {
        eprint!("{what}: ");
    }
    let line = if is_terminal && is_secret {
        console::Term::stderr().read_secure_line()?
    } else {
        io::stdin().lines().next().transpose()?.unwrap_or_default()
    };
    ensure!(
        !trimmed(&line).is_empty(),
        "no {what} was given: type it, or use --id and --secret-file"
    );
    Ok(trimmed(&line).into())
}
