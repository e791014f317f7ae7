//! The lines of `mc admin config`, such as `notify_webhook:ID endpoint=URL auth_token="Bearer a"`.

use std::fmt;

use super::{BRIDGED, Kind, NO_ID, Settings, bridge_advice};
use crate::error::{Refusal, Result};
use crate::variables::unquoted;

/// The settings whose values can have spaces without quotes, because a shell has removed those.
#[rustfmt::skip]
const WITH_SPACES: [&str; 7] = [
    "auth_token", "comment", "brokers", "sasl_username", "sasl_password", "exchange", "routing_key",
];

/// The settings of one target. `Display` gives the line.
pub(crate) struct Line {
    pub kind: &'static Kind,
    pub id: String,
    pub settings: Settings,
}

impl Line {
    /// Parses a line of `mc admin config set`. Returns `None` if it only switches off a kind of
    /// target that kvfs lacks.
    pub fn parse(line: &str) -> Result<Option<Self>> {
        let (first, words) = line.split_once(' ').unwrap_or((line, ""));
        let is_switched_off = words.split(' ').any(|word| {
            let value = word.strip_prefix("enable=");
            value.is_some_and(|value| unquoted(value) == "off")
        });
        if is_switched_off && bridged(first).is_some() {
            return Ok(None);
        }
        let (kind, id) = Self::subject(first)?;
        Ok(Some(Self {
            kind,
            id: id.unwrap_or(NO_ID).into(),
            settings: pairs(kind, words)?,
        }))
    }

    /// Parses the first word of a line into a kind and an id.
    pub fn subject(word: &str) -> Result<(&'static Kind, Option<&str>)> {
        let (subsystem, id) = word.split_once(':').unwrap_or((word, ""));
        if let Some(kind) = Kind::of_subsystem(subsystem) {
            return Ok((kind, Some(id).filter(|id| !id.is_empty())));
        }
        Err(Refusal::unsupported(match bridged(word) {
            Some((kind, id)) => format!(
                "This store is kvfs, which sends nothing to {kind}. Instead, {}.",
                bridge_advice(kind, id)
            ),
            None => format!(
                "This store is kvfs, which has no setting {subsystem:.80}. Only notify_webhook, \
                 notify_kafka, notify_amqp and compression can be set. See `kvfs config show`."
            ),
        }))
    }
}

/// Returns the kind and the id in a word such as `notify_nats:1`, if that kind needs a bridge.
fn bridged(word: &str) -> Option<(&str, &str)> {
    let rest = word.strip_prefix("notify_")?;
    let (kind, id) = rest.split_once(':').unwrap_or((rest, NO_ID));
    BRIDGED.contains(&kind).then_some((kind, id))
}

fn pairs(kind: &Kind, words: &str) -> Result<Settings> {
    let keys = kind.keys();
    let is_name = |name: &str| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
        // In a webhook's token, `b==` is text. In a broker's line, it is more likely a typo.
        let is_likely = keys.contains(&name) || name.contains('_') || kind.target_kind.is_broker();
        is_likely && name.bytes().all(is_letter)
    };
    let malformed = || Refusal::invalid(format!("Expected NAME=VALUE, with one of {keys:?}."));

    // A value continues until its closing quote, or else until the next `name=`.
    let mut pairs: Vec<(&str, String)> = Vec::new();
    for word in words.split(' ') {
        let pair = word.split_once('=').filter(|(name, _)| is_name(name));
        match (pair, pairs.last_mut()) {
            (_, Some((_, value))) if is_open(value) => value.extend([" ", word]),
            // The error for an unknown setting has its name, which here may be part of a password.
            (Some((name, _)), Some(("sasl_password", _))) if !keys.contains(&name) => {
                return Err(malformed());
            }
            (Some((name, value)), _) => pairs.push((name, value.into())),
            (None, Some((name, value))) if WITH_SPACES.contains(name) => value.extend([" ", word]),
            (None, _) if word.is_empty() => {}
            (None, _) => return Err(malformed()),
        }
    }
    if pairs.last().is_some_and(|(_, value)| is_open(value)) {
        return Err(Refusal::invalid("A value lacks its closing quote."));
    }
    let cleaned = |(name, value): (&str, String)| (name.into(), unquoted(value.trim_end()).into());
    Ok(pairs.into_iter().map(cleaned).collect())
}

/// Returns whether a value begins with a quote that has not been closed yet.
fn is_open(value: &str) -> bool {
    let is_open_with = |quote| {
        let rest = value.strip_prefix(quote);
        rest.is_some_and(|rest| !rest.contains(quote))
    };
    is_open_with('"') || is_open_with('\'')
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "notify_{}", self.kind.name)?;
        if self.id != NO_ID {
            write!(f, ":{}", self.id)?;
        }
        for (name, value) in &self.settings {
            if value.contains(' ') || value.starts_with(['"', '\'']) {
                write!(f, " {name}=\"{value}\"")?;
            } else {
                write!(f, " {name}={value}")?;
            }
        }
        Ok(())
    }
}
