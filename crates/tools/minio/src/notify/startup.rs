//! Applies the variables `MINIO_NOTIFY_…` of brokers when a server starts.
//!
//! A store can serve without its brokers, so no mistake in these variables stops a start. Each
//! problem becomes a warning in `kvfs status` instead.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use admin_api::buckets::history::{Target, TargetKind};
use admin_api::endpoints::TARGETS;
use anyhow::{Context, Result};
use s3_wire::settings::notification::minio_target;
use server::extension::Store;

use super::{BRIDGED, Declared, KINDS, NO_ID, Settings, bridge_advice, switch};

/// The beginning of the warning while the targets cannot be stored.
const NOT_APPLIED: &str = "the variables for Kafka and AMQP are not applied yet";

/// The brokers that the variables of a server describe.
pub(crate) struct BrokerVariables {
    entries: Vec<Entry>,
    /// Whether the last attempt to apply them has left nothing to repeat.
    are_applied: AtomicBool,
}

/// The variables with one kind and one id.
struct Entry {
    kind: &'static str,
    id: String,
    state: State,
}

enum State {
    Declared(Declared),
    /// The variables lack their switch, so MinIO would not use them alone either.
    WithoutSwitch,
    /// The variables enable a target that kvfs cannot use. The reason is in full sentences.
    Refused(String),
}

impl BrokerVariables {
    /// Reads the variables. `take` removes those with a prefix and one of some keys, and returns
    /// their values by id.
    pub fn read(mut take: impl FnMut(&str, &[&str]) -> BTreeMap<String, Settings>) -> Self {
        let mut entries = Vec::new();
        for kind in KINDS
            .into_iter()
            .filter(|kind| kind.target_kind.is_broker())
        {
            for (id, settings) in take(&prefix(kind.name), &kind.keys()) {
                let state = if settings.contains_key("enable") {
                    Declared::new(kind, &id, settings)
                        .map_or_else(|refusal| State::Refused(refusal.message), State::Declared)
                } else {
                    State::WithoutSwitch
                };
                let kind = kind.name;
                entries.push(Entry { kind, id, state });
            }
        }
        for kind in BRIDGED {
            for (id, settings) in take(&prefix(kind), &["enable"]) {
                if !matches!(switch(&settings, "enable", false), Ok(false)) {
                    let reason = "kvfs sends events only to webhooks, Kafka and AMQP.";
                    let state = State::Refused(reason.into());
                    entries.push(Entry { kind, id, state });
                }
            }
        }
        Self {
            entries,
            are_applied: AtomicBool::new(false),
        }
    }

    /// Logs the variables that lack their switch.
    pub fn log_unused(&self) {
        for entry in &self.entries {
            if matches!(entry.state, State::WithoutSwitch) {
                tracing::warn!(
                    "the variables {} have no effect without {}=on",
                    entry.variable("…"),
                    entry.variable("ENABLE")
                );
            }
        }
    }

    /// Tries once to store the targets, so that they normally exist before the server is ready.
    pub async fn try_to_apply(&self, store: &Store) {
        // `finish` repeats a failed attempt, and reports its error.
        let is_applied = self.apply(store).await.is_ok();
        self.are_applied.store(is_applied, Ordering::Relaxed);
    }

    /// Stores the targets unless that has succeeded. Fails if they cannot be stored yet, so that
    /// the server shows the reason in its status and tries again.
    pub async fn finish(&self, store: &Store) -> Result<()> {
        if !self.are_applied.load(Ordering::Relaxed) {
            self.apply(store).await?;
            self.are_applied.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// A problem that another attempt would not solve becomes a warning, and is no error.
    async fn apply(&self, store: &Store) -> Result<()> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let admin = store.admin();
        let targets = admin.fetch(&TARGETS).await.context(NOT_APPLIED)?;
        for entry in &self.entries {
            let name = minio_target(&entry.id, entry.kind);
            let stored = targets.iter().find(|target| target.name == name);
            let declared = match entry.plan(stored) {
                Ok(Some(declared)) => declared,
                Ok(None) => continue,
                Err(warning) => {
                    store.warn(warning);
                    continue;
                }
            };
            match declared.apply(&admin).await {
                Err(refusal) if refusal.status.is_client_error() => {
                    store.warn(entry.warning(&refusal.message, stored));
                }
                result => result.context(NOT_APPLIED)?,
            }
        }
        Ok(())
    }
}

impl Entry {
    /// Returns the target to apply, or a warning. `stored` is the target that has its name.
    fn plan(&self, stored: Option<&Target>) -> Result<Option<&Declared>, String> {
        match &self.state {
            State::WithoutSwitch => Ok(None),
            // An administrator has added a bridge, which gets the events.
            State::Refused(_) if stored.is_some_and(|old| old.kind() == TargetKind::Webhook) => {
                Ok(None)
            }
            State::Refused(reason) => Err(self.warning(reason, stored)),
            State::Declared(declared) => {
                let is_taken = stored.is_some_and(|old| old.kind() != declared.kind.target_kind);
                if is_taken && declared.destination.is_some() {
                    let reason = "A target of another kind has their name.";
                    return Err(self.warning(reason, stored));
                }
                Ok(Some(declared))
            }
        }
    }

    fn warning(&self, reason: &str, stored: Option<&Target>) -> String {
        let variables = self.variable("…");
        match stored {
            Some(target) => format!(
                "the variables {variables} have no effect, and the target {} stays as it was. \
                 {reason} Correct or remove the variables, and restart this server",
                target.name
            ),
            None if !BRIDGED.contains(&self.kind) => format!(
                "no events are sent to the broker in {variables}. {reason} Correct the variables, \
                 or {}. Then restart this server",
                bridge_advice(self.kind, &self.id)
            ),
            None => format!(
                "no events are sent to the broker in {variables}. {reason} To use a bridge, {}, \
                 and restart this server to end this warning",
                bridge_advice(self.kind, &self.id)
            ),
        }
    }

    fn variable(&self, key: &str) -> String {
        let name = prefix(self.kind) + key;
        if self.id == NO_ID {
            name
        } else {
            format!("{name}_{}", self.id.escape_debug())
        }
    }
}

fn prefix(kind: &str) -> String {
    format!("MINIO_NOTIFY_{}_", kind.to_ascii_uppercase())
}
