//! The part of `mc admin config` that is about webhooks and brokers.

use admin_api::buckets::history::Target;
use admin_api::endpoints::TARGETS;
use api::broker::Broker;
use iam::Identities;
use iam::targets::Receiver;

use super::call::Call;
use crate::error::{Refusal, Result};
use crate::notify::{self, Declared, Kind, Line, NO_ID, Settings};

/// Returns the target that results from a line of `mc admin config set`.
pub(super) async fn declared(call: &Call<'_>, mut line: Line) -> Result<Declared> {
    if line.kind.target_kind.is_broker()
        && let Some(target) = find(call, line.kind, &line.id).await?
    {
        // If the stored login cannot be decrypted, the line must have all settings.
        if let Some(stored) = broker(call, &target).await? {
            line.settings = notify::merged(&stored, line.settings);
        }
    }
    Declared::new(line.kind, &line.id, line.settings)
}

/// Returns the target that results from a line of `mc admin config reset`. That line names a
/// target to remove, and optionally only some of its settings.
pub(super) async fn after_reset(call: &Call<'_>, text: &str) -> Result<Declared> {
    let mut words = text.split_whitespace();
    let (kind, id) = Line::subject(words.next().unwrap_or_default())?;
    if let Some(id) = id
        && find(call, kind, id).await?.is_none()
    {
        return Err(unknown(kind, id));
    }

    let mut settings = Settings::from_iter(words.map(|key| (key.into(), String::new())));
    let keys = kind.keys();
    if !settings.keys().all(|key| keys.contains(&key.as_str())) {
        return Err(Refusal::invalid(format!(
            "Expected the names of settings, from {keys:?}."
        )));
    }
    if settings.is_empty() || settings.contains_key("enable") {
        settings.insert("enable".into(), "off".into());
    } else if !kind.target_kind.is_broker() {
        return Err(Refusal::unsupported(
            "Only a whole webhook can be reset here. Set it again with the settings that it needs.",
        ));
    }
    let id = id.unwrap_or(NO_ID).into();
    declared(call, Line { kind, id, settings }).await
}

/// Returns the lines of `mc admin config get`, which have neither tokens nor passwords. `subject`
/// names a kind, and optionally one id.
pub(super) async fn lines(call: &Call<'_>, subject: &str) -> Result<String> {
    let (kind, wanted) = Line::subject(subject)?;
    let mut lines = Vec::new();
    for target in call.store.admin().fetch(&TARGETS).await? {
        let id = kind.id_of(&target);
        let Some(id) = id.filter(|id| wanted.is_none_or(|wanted| wanted == *id)) else {
            continue;
        };
        let settings = if kind.target_kind.is_broker() {
            let broker = broker(call, &target).await?.ok_or_else(|| {
                Refusal::invalid(format!(
                    "The login of the target {} cannot be decrypted. Set it again.",
                    target.name
                ))
            })?;
            notify::settings_of(&broker, false)
        } else {
            Settings::from([(kind.address.into(), target.url.clone())])
        };
        let id = id.into();
        lines.push(Line { kind, id, settings }.to_string());
    }
    match wanted {
        _ if !lines.is_empty() => Ok(lines.join("\n")),
        None => Ok(format!("notify_{} enable=off {}=", kind.name, kind.address)),
        Some(id) => Err(unknown(kind, id)),
    }
}

async fn find(call: &Call<'_>, kind: &Kind, id: &str) -> Result<Option<Target>> {
    let mut targets = call.store.admin().fetch(&TARGETS).await?.into_iter();
    Ok(targets.find(|target| kind.id_of(target) == Some(id)))
}

/// Returns a broker with its login, or `None` if this server cannot decrypt the login.
async fn broker(call: &Call<'_>, target: &Target) -> Result<Option<Broker>> {
    let directory = call.store.buckets().fresh_directory().await?;
    let account = target.accounts.first().map_or("", String::as_str);
    Ok(match directory.receiver(&target.name, account) {
        Ok(Receiver::Broker(broker)) => Some(*broker),
        _ => None,
    })
}

fn unknown(kind: &Kind, id: &str) -> Refusal {
    Refusal::invalid(format!("There is no notify_{}:{id:.80}.", kind.name))
}
