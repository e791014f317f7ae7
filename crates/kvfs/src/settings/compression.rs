//! Reads `KVFS_COMPRESSION`, or else MinIO's two equivalent variables.

use bootstrap::text;
use domain::compression::CompressionMode;

use super::role_reader::RoleReader;

const ENABLE: &str = "MINIO_COMPRESSION_ENABLE";
const ALLOW_ENCRYPTION: &str = "MINIO_COMPRESSION_ALLOW_ENCRYPTION";

/// Returns the compression that the settings ask for, if they name any.
pub fn read(reader: &mut RoleReader, notices: &mut Vec<String>) -> Option<CompressionMode> {
    let is_enabled = switch(reader, ENABLE, notices);
    let allows_encryption = switch(reader, ALLOW_ENCRYPTION, notices);
    let of_minio = match (is_enabled, allows_encryption) {
        (None, Some(true)) => {
            notices.push(format!(
                "{ALLOW_ENCRYPTION} is ignored, because {ENABLE} is not set"
            ));
            None
        }
        (None, _) => None,
        (Some(false), _) => Some((CompressionMode::Off, ENABLE)),
        (Some(true), Some(true)) => Some((CompressionMode::WithEncryption, ALLOW_ENCRYPTION)),
        (Some(true), _) => Some((CompressionMode::On, ENABLE)),
    };

    if let Some((mode, source)) = of_minio {
        if reader.given("COMPRESSION").is_some() {
            notices.push(format!(
                "{source} is ignored, because KVFS_COMPRESSION is set"
            ));
        } else {
            reader
                .reader
                .inherit("KVFS_COMPRESSION", mode.to_string(), source);
        }
    }
    reader.optional("COMPRESSION", "on, off or with-encryption", |text| {
        text.parse().ok()
    })
}

/// Reads a switch of MinIO. An invalid value only gets a notice, and does not stop the server.
fn switch(reader: &mut RoleReader, name: &str, notices: &mut Vec<String>) -> Option<bool> {
    let value = reader.reader.optional_unlisted(name)?;
    match text::trimmed(&value)
        .trim_matches('"')
        .to_ascii_lowercase()
        .as_str()
    {
        "on" | "true" | "yes" | "1" | "enabled" => Some(true),
        "off" | "false" | "no" | "0" | "disabled" => Some(false),
        _ => {
            notices.push(format!(
                "{name} is ignored: it is {value:?}; expected on or off"
            ));
            None
        }
    }
}
