//! Decides which settings of a starting server the store adopts.
//!
//! A new store gets the current defaults. An upgraded store keeps its behaviour until an
//! operator changes it.

use domain::compression::CompressionMode;

/// The state of a store's compression setting.
#[derive(Clone, Copy, Debug)]
pub enum StoreCompression<'a> {
    /// The store has the setting. The value is the name of its mode.
    Stored(Option<&'a str>),
    /// The store is new.
    New,
    /// The store was created without the setting.
    Upgraded,
}

/// What a server does about the compression of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionAction {
    /// Change nothing.
    Keep,
    /// Store this mode.
    Set(CompressionMode),
    /// Change nothing, and tell the operator how to switch this mode on.
    Advise(CompressionMode),
}

/// Decides what a starting server does about compression. `setting` is the mode in the server's own
/// settings, if there is one.
pub fn compression(
    store: StoreCompression<'_>,
    setting: Option<CompressionMode>,
) -> CompressionAction {
    match (store, setting) {
        (StoreCompression::New, mode) => {
            CompressionAction::Set(mode.unwrap_or(CompressionMode::On))
        }
        (StoreCompression::Upgraded, Some(mode)) if mode != CompressionMode::Off => {
            CompressionAction::Advise(mode)
        }
        (StoreCompression::Stored(stored), Some(mode)) if stored != Some(&*mode.to_string()) => {
            CompressionAction::Set(mode)
        }
        _ => CompressionAction::Keep,
    }
}

#[cfg(test)]
mod tests {
    use CompressionAction::{Advise, Keep, Set};
    use CompressionMode::{Off, On};
    use StoreCompression::{New, Stored, Upgraded};

    use super::*;

    #[test]
    fn only_an_operator_switches_compression_on_in_an_upgraded_store() {
        #[rustfmt::skip]
        let table = [
            // store              setting    action
            (New,                 None,      Set(On)),
            (New,                 Some(Off), Set(Off)),
            (Upgraded,            None,      Keep),
            (Upgraded,            Some(Off), Keep),
            (Upgraded,            Some(On),  Advise(On)),
            (Stored(Some("off")), None,      Keep),
            (Stored(Some("off")), Some(Off), Keep),
            (Stored(Some("off")), Some(On),  Set(On)),
        ];
        for (store, setting, expected) in table {
            assert_eq!(
                compression(store, setting),
                expected,
                "{store:?} {setting:?}"
            );
        }
    }
}
