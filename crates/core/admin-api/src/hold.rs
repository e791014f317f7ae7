//! Reads the hold on deletes in a response of another release.

use domain::hold::Hold;
use domain::sentences::parse_hold;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

/// Returns the typed hold of a response, or else the hold that its sentence describes.
pub(crate) fn received_hold(typed: Option<&Hold>, sentence: Option<&str>) -> Option<Hold> {
    typed.cloned().or_else(|| sentence.map(parse_hold))
}

/// Decodes a typed hold. A cause from a later release counts as absent, so that the rest of the
/// response can still be read, including the sentence for that hold.
pub(crate) fn known_hold<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Hold>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Received {
        Known(Hold),
        Unknown(IgnoredAny),
    }

    Ok(match Received::deserialize(deserializer)? {
        Received::Known(hold) => Some(hold),
        Received::Unknown(IgnoredAny) => None,
    })
}
