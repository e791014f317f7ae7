//! Sets up the directory of a stopped coordinator as the host of a recovery or a restore.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use bootstrap::seal::Sealer;
use bootstrap::{RealDisk, Secret, SystemClock, SystemEntropy, secrets};
use consensus::RestoreReport;
use recovery::Environment;
use recovery::stopped::StoppedHost;

use crate::output::progress::Progress;
use crate::recovery::node_backups;
use crate::session::Session;

/// Returns the host for `dir`, without any secret. It accepts only an empty directory.
pub fn host(dir: &Path, own_address: Option<String>, progress: &Progress) -> StoppedHost {
    StoppedHost {
        environment: Environment {
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy),
        },
        settings: consensus::Settings::new(dir),
        own_address,
        sealer: Sealer::default(),
        force: false,
        progress: Arc::new(TextProgress(progress.clone())),
    }
}

/// Returns a sealer with each secret that may have encrypted the keys of the store: those from the
/// environment, from the coordinator's directory, and from the server's data directory.
pub fn all_secrets(session: &Session<'_>, dir: &Path) -> Result<Sealer> {
    let mut all = node_backups::secrets(session)?;
    let key_file = dir.join(consensus::KEY_FILE);
    match secrets::read(&key_file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        key => all.push(key.with_context(|| format!("the key in {}", key_file.display()))?),
    }
    for name in ["cluster", "cluster.old"] {
        // These files exist only if the server has generated its secret.
        let generated = secrets::read(&dir.join("../secrets").join(name)).ok();
        all.extend(generated.iter().flat_map(membership::secret::forms));
    }
    Ok(Sealer::new(all.iter().map(Secret::expose)))
}

/// Returns the command that ends the hold of a new generation. A recovery during the pause after a
/// restore keeps the hold of that restore.
pub fn release_command(restored: &RestoreReport) -> &'static str {
    match restored.new_generation.cluster.hold() {
        Some(hold) if hold.cause.is_cluster_restore() => "kvfs cluster resume",
        _ => "kvfs meta release-hold",
    }
}

/// Shows the steps of a job as lines of text.
struct TextProgress(Progress);

#[async_trait]
impl recovery::Progress for TextProgress {
    async fn advance(&self, _bytes: u64) {}

    fn set_progress(&self, step: &'static str, done: u64, total: u64) {
        match total {
            0 => self.0.show(step),
            _ => self.0.show(format!("{step}: {done} of {total} rows")),
        }
    }

    fn set_detail(&self, detail: &str) {
        self.0.show(detail);
    }
}
