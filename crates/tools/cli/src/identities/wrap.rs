//! `kvfs kms wrap`: writes the file with wrapped master keys.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use bootstrap::{RealDisk, Secret, SystemEntropy};
use clap::Args;
use serde_json::json;

use super::vault::VaultOptions;
use crate::secrets::read_master_keys;
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
If the file does not exist, it gets a new master key, or the keys of --from. An existing file \
keeps all its keys, which are encrypted again with the newest version of Vault's transit key. \
Give all servers the same file.")]
pub struct Wrap {
    /// Add the keys of this plain master key file.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Generate a new master key, and make it the first key of the file.
    #[arg(long)]
    new: bool,
    #[command(flatten)]
    vault: VaultOptions,
}

impl Wrap {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let vault = self
            .vault
            .check()
            .and_then(|vault| vault.ok_or(VaultOptions::NEEDED));
        let vault = vault.map_err(|expected| anyhow!("expected {expected}"))?;
        let mut keys: Vec<Vec<u8>> = Vec::new();
        if vault.file.try_exists()? {
            keys.extend(vault.master_keys().await?.all().map(Vec::from));
        }
        let given = self.from.as_deref().map(read_master_keys).transpose()?;
        for key in given.iter().flat_map(|keys| keys.all()) {
            if !keys.iter().any(|known| known == key) {
                keys.push(key.into());
            }
        }
        let is_new = self.new || keys.is_empty();
        if is_new {
            keys.insert(0, Secret::generate(&SystemEntropy).expose().into());
        }

        let mut text = String::from("# Master keys of kvfs, encrypted by Vault. Keep a copy.\n");
        for key in &keys {
            text += &(vault.encrypt(key).await? + "\n");
        }
        let path = std::path::absolute(&vault.file)?;
        let written = platform::disk::replace(&RealDisk, &path, text.as_bytes());
        written.with_context(|| format!("writing {}", path.display()))?;

        session.show(
            &json!({ "file": path, "keys": keys.len(), "is_new": is_new }),
            |out, _| {
                writeln!(
                    out,
                    "wrote {}: copy it to all servers, and to a safe place",
                    path.display()
                )?;
                if is_new {
                    writeln!(
                        out,
                        "if the store has keys, restart all servers, and run \
                         `kvfs kms rewrap --root file`"
                    )?;
                }
                Ok(())
            },
        )
    }
}
