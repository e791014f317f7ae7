//! `kvfs backup`: a copy of the whole store at another site. The crate `offsite` does the work.

mod bucket;
mod fill;
mod get;
mod inspect;
mod key_file;
mod ls;
pub(crate) mod metadata;
pub(crate) mod place;
mod prune;
mod run;

use admin_api::recovery::offsite::{KeyFile, OperatorRequest};
use anyhow::Result;
use clap::Subcommand;
use client::backups::StoreClient;
use serde_json::json;

use crate::session::Session;

/// The advice that follows a restore, for a store that may have other sites.
pub(crate) const ROLLBACK_CHOICE_ADVICE: &str = "If another site replicates to this store, add \
    --keep-rollback to return that site to the restore point too, or --catch-up to take its later \
    changes and deletes";

/// The commands.
#[derive(Subcommand)]
#[command(after_help = "\
Examples:
  kvfs backup add offsite > offsite.key      on a server
  kvfs backup run /mnt/backup --from https://a:9000 --key offsite.key --keep 30d
  kvfs cluster recover --from /mnt/backup    restore the store, on a running server")]
pub enum Backup {
    /// Let another site pull backups, and print its key file. Needs the admin token.
    Add {
        /// The name in the status.
        name: String,
    },
    /// Revoke the token of a key file. Its target stays as it is.
    Remove {
        /// The name in the status.
        name: String,
    },
    /// Pull a point each minute, check the target daily, and prune it.
    Run(run::Run),
    /// List the points of a target.
    List(inspect::List),
    /// Check that the newest point can be restored.
    Check(inspect::Check),
    /// Apply a retention policy at once, or show which restore points it would keep.
    Prune(prune::Prune),
    /// Give up one restore point, such as a damaged one.
    Forget(prune::Forget),
    /// List the buckets or objects of a restore point, or the changes between two points.
    Ls(ls::Ls),
    /// Copy an object, a version or a folder out of a restore point, to files or into a bucket.
    Get(get::Get),
    /// Send a running store the chunks that its disks lack. Needs the admin token.
    #[command(name = "fill")]
    DataRestore(fill::DataRestore),
}

impl Backup {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Self::Add { name } => add(session, name).await,
            Self::Remove { name } => {
                supported_store(session)
                    .await?
                    .order::<()>(&OperatorRequest::Remove(name.clone()))
                    .await?;
                session.show(&json!({ "removed": name }), |out, _| {
                    writeln!(
                        out,
                        "removed the backup {name}; no data in its target was deleted"
                    )
                })
            }
            Self::Run(run) => run.run(session).await,
            Self::List(list) => list.run(session).await,
            Self::Check(check) => check.run(session).await,
            Self::Prune(prune) => prune.run(session).await,
            Self::Forget(forget) => forget.run(session).await,
            Self::Ls(ls) => ls.run(session).await,
            Self::Get(get) => get.run(session).await,
            Self::DataRestore(data_restore) => data_restore.run(session).await,
        }
    }
}

/// Returns a client for the store of the session. Fails if that store must be upgraded first.
pub(crate) async fn supported_store(session: &Session<'_>) -> Result<StoreClient> {
    let store = StoreClient(session.admin()?);
    store.ensure_supported().await?;
    Ok(store)
}

async fn add(session: &mut Session<'_>, name: String) -> Result<()> {
    let file: KeyFile = supported_store(session)
        .await?
        .order(&OperatorRequest::Add(name))
        .await?;
    let text = toml::to_string(&file)?;
    session.show(&file, |out, _| {
        eprintln!(
            "keep this key file private, because it can read all objects. At the other site, run \
            `kvfs backup run TARGET --from URL --key FILE --keep 30d`. Without changes, a target \
            grows by up to 100 MiB a day. After `kvfs bucket rewrite`, the next backup copies that \
            bucket again"
        );
        write!(out, "# A key file for `kvfs backup`.\n{text}")
    })
}
