//! `kvfs urlkey`: manages the keys that sign URLs of the native API. It never prints secrets.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use admin_api::endpoints::requests::WhichUrlKey;
use admin_api::endpoints::{REMOVE_URL_KEY, ROTATE_URL_KEY, URL_KEYS};
use admin_api::keys::{Rotation, UrlKeyInfo};
use anyhow::{Context, Result, anyhow};
use bootstrap::client_file::{ClientFile, secret_text};
use bootstrap::{Secret, SystemClock, SystemEntropy, secrets};
use clap::Subcommand;
use domain::id::hex;
use platform::Clock;
use serde_json::json;

use crate::errors::NowhereToKeep;
use crate::output::Column::Left;
use crate::output::{Output, Table};
use crate::session::Session;

/// URL keys: list, rotate, remove.
#[derive(Subcommand)]
pub enum Urlkey {
    /// List the keys without their secrets. The primary key is marked.
    List,
    /// Add a key and sign new URLs with it. URLs that were signed with other keys stay valid.
    #[command(after_help = "\
Examples:
  kvfs urlkey rotate                        generates a secret, and keeps it in the client file
  kvfs urlkey rotate --kid v2 --secret-file v2.key
                                            reads the secret there, or generates the file

The secret is shown nowhere. Remove the old key once the URLs that it signed have expired.")]
    Rotate {
        /// Its name. The default is `v` and the time.
        #[arg(long)]
        kid: Option<String>,
        /// File with its secret. If the file is absent, a new secret is written to it with mode
        /// 0600.
        #[arg(long, value_name = "FILE", conflicts_with = "secret_hex")]
        secret_file: Option<PathBuf>,
        /// Its secret in hex. Other users of this
        /// machine can see it while the command runs.
        #[arg(long, value_name = "HEX")]
        secret_hex: Option<String>,
        /// Whether new URLs are signed with the key.
        #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
        primary: bool,
    },
    /// Remove a key that is neither the primary nor the last. URLs that were signed with it become
    /// invalid.
    Remove {
        /// Its name.
        #[arg(required_unless_present = "kid_flag")]
        kid: Option<String>,
        /// Its name, as an option.
        #[arg(long = "kid", value_name = "KID", conflicts_with = "kid")]
        kid_flag: Option<String>,
    },
}

impl Urlkey {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Urlkey::List => {
                let keys = session.admin()?.fetch(&URL_KEYS).await?.kids;
                session.show(&keys, |out, keys| table(out, keys))
            }
            Urlkey::Remove { kid, kid_flag } => {
                let kid = kid.or(kid_flag).unwrap_or_default();
                let which = WhichUrlKey { kid: kid.clone() };
                let keys = session.admin()?.query(&REMOVE_URL_KEY, &which).await?.keys;
                let json = json!({ "removed": kid, "keys": keys });
                session.show(&json, |out, _| {
                    writeln!(out, "removed {kid}")?;
                    table(out, &keys)
                })
            }
            Urlkey::Rotate {
                kid,
                secret_file,
                secret_hex,
                primary,
            } => {
                let kid =
                    kid.unwrap_or_else(|| format!("v{}", SystemClock::new().wall_ms() / 1000));
                let kept_in = kept_in(session).filter(|_| primary);
                let secret = secret(secret_hex, secret_file.as_deref(), kept_in.is_some())?;
                let rotation = Rotation {
                    kid,
                    secret_hex: secret,
                    is_primary: Some(primary),
                };
                rotate(session, &rotation, kept_in.as_deref()).await
            }
        }
    }
}

/// Returns the path of the client file, in which commands keep the store's address and keys, unless
/// the options name another store.
fn kept_in(session: &Session<'_>) -> Option<PathBuf> {
    let store = session.store;
    let other = store.coord.is_some() || store.endpoint.is_some();
    store.client_path().filter(|_| !other)
}

/// Returns the secret of a new key in hex. Without a given secret or a file, generates one only if
/// the caller will save it in the client file (`kept`).
fn secret(given: Option<String>, file: Option<&Path>, kept: bool) -> Result<String> {
    match (given, file) {
        (Some(hex), _) => Ok(hex),
        (None, Some(path)) => {
            let secret = secrets::read_or_generate(path, &SystemEntropy);
            let secret = secret.with_context(|| format!("the secret in {}", path.display()))?;
            crate::secrets::refuse_public(secret.expose(), path)?;
            Ok(hex(secret.expose()))
        }
        (None, None) if kept => Ok(hex(Secret::generate(&SystemEntropy).expose())),
        (None, None) => Err(anyhow!(NowhereToKeep)),
    }
}

/// Registers the key, then writes it to the client file. If the second step fails, the old key is
/// still valid.
async fn rotate(
    session: &mut Session<'_>,
    rotation: &Rotation,
    kept_in: Option<&Path>,
) -> Result<()> {
    let keys = session.admin()?.send(&ROTATE_URL_KEY, rotation).await?.keys;
    session.show(&keys, |out, keys| table(out, keys))?;
    let Some(path) = kept_in else { return Ok(()) };
    let file = path.display();
    keep(path, rotation)
        .with_context(|| format!("the key is registered, but could not be saved in {file}"))?;
    if session.output == Output::Text {
        writeln!(
            session.out,
            "the key is saved in {file}, so the commands on this machine sign with it from now on"
        )?;
    }
    Ok(())
}

fn keep(path: &Path, rotation: &Rotation) -> Result<()> {
    let secret = rotation.secret().map_err(anyhow::Error::msg)?;
    let file = ClientFile::read(path)?;
    ClientFile {
        kid: rotation.kid.clone(),
        secret: secret_text(&secret),
        ..file
    }
    .write(path)?;
    Ok(())
}

fn table(out: &mut dyn Write, keys: &[UrlKeyInfo]) -> io::Result<()> {
    let mut table = Table::new(&[Left("  KEY"), Left("REGISTERED")]);
    for key in keys {
        let mark = if key.is_primary { '*' } else { ' ' };
        table.row(&[&format!("{mark} {}", key.kid), &key.created_at]);
    }
    table.write(out)
}
