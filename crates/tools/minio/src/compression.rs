//! Translates between MinIO's settings for compression, as `mc admin config` sets and shows them,
//! and the compression of the store.

use admin_api::buckets::compression::{NewCompression, WhichCompression};
use admin_api::endpoints::{COMPRESSION, SET_COMPRESSION};
use client::HttpAdmin;
use domain::compression::CompressionMode;

use crate::error::{Refusal, Result};
use crate::variables::is_on;

/// The name of these settings in MinIO.
pub(crate) const SUBSYSTEM: &str = "compression";

/// A change of the compression. A setting that is not named keeps its value.
#[derive(Default)]
pub(crate) struct Change {
    is_enabled: Option<bool>,
    allows_encryption: Option<bool>,
}

impl Change {
    /// Parses words such as `enable=on allow_encryption=off`. The lists of extensions and media
    /// types are accepted and ignored, because kvfs judges an object by its content.
    pub fn parse(words: &str) -> Result<Self> {
        let mut change = Self::default();
        // The shell has removed the quotes around a value with spaces, so an ignored value
        // continues until the next known name.
        let mut is_ignored = false;
        for word in words.split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or(("", word));
            match name {
                "enable" => change.is_enabled = Some(switch(name, value)?),
                "allow_encryption" => change.allows_encryption = Some(switch(name, value)?),
                "extensions" | "mime_types" | "comment" => {}
                "" if is_ignored => {}
                _ => {
                    return Err(Refusal::invalid(
                        "Expected NAME=VALUE, with enable, allow_encryption, extensions or \
                         mime_types.",
                    ));
                }
            }
            is_ignored = !["enable", "allow_encryption"].contains(&name);
        }
        Ok(change)
    }

    /// Changes the compression of the store.
    pub async fn apply(&self, admin: &HttpAdmin) -> Result<()> {
        let setting = Some(self.after(current(admin).await?)?);
        let which = WhichCompression::default();
        admin
            .call(&SET_COMPRESSION, &which, &NewCompression { setting })
            .await?;
        Ok(())
    }

    fn after(&self, old: CompressionMode) -> Result<CompressionMode> {
        let is_enabled = self.is_enabled.unwrap_or(old != CompressionMode::Off);
        let allows_encryption = self
            .allows_encryption
            .unwrap_or(old == CompressionMode::WithEncryption);
        match (is_enabled, allows_encryption) {
            (true, true) => Ok(CompressionMode::WithEncryption),
            (true, false) => Ok(CompressionMode::On),
            (false, true) if self.is_enabled.is_none() => Err(Refusal::invalid(
                "Compression is off, so allow_encryption=on also needs enable=on.",
            )),
            (false, _) => Ok(CompressionMode::Off),
        }
    }
}

/// Returns the compression of the store as a line of MinIO's settings.
pub(crate) async fn line(admin: &HttpAdmin) -> Result<String> {
    let settings = match current(admin).await? {
        CompressionMode::Off => "enable=off allow_encryption=off",
        CompressionMode::On => "enable=on allow_encryption=off",
        CompressionMode::WithEncryption => "enable=on allow_encryption=on",
    };
    Ok(format!("{SUBSYSTEM} {settings}"))
}

async fn current(admin: &HttpAdmin) -> Result<CompressionMode> {
    let which = WhichCompression::default();
    Ok(admin.query(&COMPRESSION, &which).await?.setting)
}

fn switch(name: &str, value: &str) -> Result<bool> {
    let value = value.trim_matches(['"', '\'']).to_ascii_lowercase();
    let is_off = ["off", "false", "no", "0", "disabled"].contains(&value.as_str());
    if !is_off && !is_on(&value) {
        return Err(Refusal::invalid(format!("Expected on or off for {name}.")));
    }
    Ok(!is_off)
}

#[cfg(test)]
mod tests {
    use domain::compression::CompressionMode::{Off, On, WithEncryption};

    use super::*;

    #[test]
    fn settings_change_the_compression_or_are_refused() {
        #[rustfmt::skip]
        let cases = [
            (Off,            "enable=on",                          Some(On)),
            (Off,            "enable=\"ON\" allow_encryption=on",  Some(WithEncryption)),
            (On,             "allow_encryption=on",                Some(WithEncryption)),
            (WithEncryption, "enable=on",                          Some(WithEncryption)),
            (WithEncryption, "allow_encryption=off",               Some(On)),
            (WithEncryption, "enable=off",                         Some(Off)),
            (Off,            "extensions=.txt, .log enable=on",    Some(On)),
            (On,             "mime_types=text/* extensions=",      Some(On)),
            (Off,            "allow_encryption=on",                None),
            (On,             "enable=of",                          None),
            (On,             "enable=on off",                      None),
            (On,             "extensions=.txt level=9",            None),
        ];
        for (old, words, expected) in cases {
            let found = Change::parse(words).and_then(|change| change.after(old));
            assert_eq!(found.ok(), expected, "{old}: {words}");
        }
    }
}
