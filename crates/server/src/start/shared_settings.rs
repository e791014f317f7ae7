//! Applies those settings of a server plug-in (`Extension`) that change the whole store, such as
//! OpenID logins.
//!
//! When a MinIO command line lists several servers, a mistake in the settings of one server must
//! not lock out the clients of all. So these servers compare keyed hashes of the settings through
//! gossip, and a server applies its settings only when more than half of all servers have the same
//! ones.

use std::sync::Arc;
use std::time::Duration;

use membership::gossip;
use membership::support::Support;
use membership::trust::derive;

use crate::start::extension::{Extension, Store};

const OUTVOTED: &str = "its variables for OpenID differ from those of other servers, and take \
    effect only when more than half of the servers have them. Give all servers the same \
    MINIO_IDENTITY_OPENID_… variables";

/// The pause between attempts while there is a warning. It is longer than usual, because each
/// attempt may contact an external service.
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// The shared settings of one server.
struct SharedSettings {
    store: Store,
    extension: Arc<dyn Extension>,
    hash: String,
    /// Whether the settings were applied since the server last lacked a majority.
    is_applied: bool,
    /// The warning that `kvfs status` currently shows about the settings.
    warning: Option<String>,
}

/// Applies the settings now if that is possible, and otherwise as soon as it becomes possible.
pub(super) async fn start(store: &Store, extension: &Arc<dyn Extension>) {
    let Some(text) = extension.shared_settings() else {
        return;
    };
    let state = &store.state;
    let hash = derive(
        &state.identity.keys.cluster,
        &format!("shared settings {text}"),
    )
    .expose_text();
    state.network.gossiper.report.lock().shared_settings = Some(hash.clone());
    let mut settings = SharedSettings {
        store: store.clone(),
        extension: extension.clone(),
        hash,
        is_applied: false,
        warning: None,
    };
    settings.update().await;
    state.process.loops.spawn("shared settings", async move {
        loop {
            let pause = if settings.warning.is_some() {
                RETRY_AFTER
            } else {
                gossip::EVERY
            };
            tokio::time::sleep(pause).await;
            settings.update().await;
        }
    });
}

impl SharedSettings {
    async fn update(&mut self) {
        let support = Support::count(
            Some(&self.hash),
            &self.store.state.network.reports(),
            |report| report.shared_settings.clone(),
            self.store.view().nodes.iter().map(|node| &*node.addr),
        );

        let mut warning = None;
        if self.store.state.settings.list.is_some() && !support.is_majority() {
            self.is_applied = false;
            warning = support.is_contested().then(|| OUTVOTED.to_string());
        } else if !self.is_applied {
            let applied = self.extension.apply_shared_settings(&self.store).await;
            self.is_applied = applied.is_ok();
            warning = applied.err().map(|error| format!("{error:#}"));
        }

        if warning != self.warning {
            let old = std::mem::replace(&mut self.warning, warning.clone());
            self.store
                .state
                .warnings
                .settings
                .lock()
                .retain(|text| Some(text) != old.as_ref());
            if let Some(text) = warning {
                self.store.warn(text);
            }
        }
    }
}
