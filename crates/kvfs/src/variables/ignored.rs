//! Finds the variables that `kvfs server` ignores: those of MinIO, those of other roles such as
//! `dn` and `edge`, and misspelled ones. Values are never shown, because they can be secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bootstrap::settings::{Origin, Resolved};
use bootstrap::text;
use minio::variables::Support::{Harmless, Protective, Unsupported};
use minio::variables::{UNREAD_DRIVES, support};
use server::data_dir::DataDir;

use crate::settings::Read;
use crate::variables;

/// Logs the variables that a server ignores. An ignored variable that would protect data becomes a
/// warning in the status instead. Under the name `minio` it is an error, because the user expects
/// MinIO's behaviour.
pub fn report(read: Read, all: BTreeMap<String, String>) -> Read {
    // If reading the settings has failed, still warn about unknown variables, because a misspelled
    // name can be the cause.
    let (mut settings, resolved) = read.inspect_err(|_| variables::warn_about_unknown())?;
    let is_set = |name: &&str| all.get(*name).is_some_and(|value| !value.is_empty());
    let is_chosen =
        |setting: &Resolved| setting.name == "KVFS_DISKS" && setting.origin != Origin::Default;
    if let Some(name) = UNREAD_DRIVES.into_iter().find(is_set)
        && !resolved.iter().any(is_chosen)
        && !DataDir::real(&settings.config.data_dir)
            .server_file()
            .exists()
    {
        anyhow::bail!(
            "`kvfs server` does not read the drives in {name}, so it would start an empty store in \
             {}. Name the disks as arguments, or use the image kvfs:minio",
            settings.config.data_dir.display()
        );
    }
    for ignored in find(&resolved, all) {
        if ignored.protects_data && settings.is_minio {
            anyhow::bail!(
                "{}. This setting is meant to protect data, so the server does not start until \
                 you correct or remove it",
                ignored.text
            );
        } else if ignored.protects_data {
            settings.config.warnings.push(ignored.text);
        } else {
            tracing::warn!("{}", ignored.text);
            settings.config.ignored.push(ignored.text);
        }
    }
    Ok((settings, resolved))
}

/// A variable or file that was set up for this server, but has no effect.
struct Ignored {
    /// A full sentence that names the variable or file, and says what to use instead.
    text: String,
    /// Whether the data is less protected than the operator expects.
    protects_data: bool,
}

/// Returns what a server with these settings ignores among these variables.
fn find(resolved: &[Resolved], all: BTreeMap<String, String>) -> Vec<Ignored> {
    let chosen = resolved
        .iter()
        .filter(|setting| setting.origin != Origin::Default);
    let names = Names {
        read: variables::of_server(),
        known: variables::known(),
        chosen: chosen.map(|setting| setting.name.clone()).collect(),
    };
    let found = variables::present(all).filter_map(|(name, value)| names.check(&name, &value));
    found.chain(names.certificate_of_minio()).collect()
}

/// Settings of other roles whose counterparts in a server differ in more than the prefix.
#[rustfmt::skip]
const RENAMED: [(&str, &str); 9] = [
    ("TLS_CERT", "TLS_DIR"), ("TLS_KEY", "TLS_DIR"), ("PEERS", "JOIN"), ("COORD_URL", "JOIN"),
    ("SELF_URL", "ADVERTISE"), ("ID", "NAME"), ("DNS", "DISKS"), ("NODES", "DISKS"),
    ("QUEUE_BYTES", "BODY_BUDGET"),
];

/// The settings of a server that protect data.
#[rustfmt::skip]
const PROTECTIVE: [&str; 7] = [
    "SNAPSHOT_DIR", "MASTER_KEY_FILE", "ENCRYPT_NEW_BUCKETS", "S3_AUDIT_LOG", "S3_AUDIT_REQUIRED",
    "WAL_PATH", "TLS_DIR",
];

struct Names {
    /// The variables that a server reads, and those that the commands on its machine read.
    read: BTreeSet<String>,
    /// The variables of all roles.
    known: BTreeSet<String>,
    /// The settings that do not have their defaults.
    chosen: BTreeSet<String>,
}

impl Names {
    fn check(&self, name: &str, value: &str) -> Option<Ignored> {
        if self.read.contains(name) {
            return None;
        }
        let (_, rest) = name.split_once('_')?;
        let value = text::trimmed(value).trim_matches('"').to_ascii_lowercase();
        let is_off = minio::variables::is_off(&value);
        if name.starts_with("MINIO_") {
            return match support(rest, is_off) {
                Harmless => None,
                Unsupported(instead) => Some(self.ignored(name, instead, false)),
                Protective(instead) => Some(self.ignored(name, instead, true)),
            };
        }
        if !variables::has_our_prefix(name) {
            return None;
        }

        let renamed = RENAMED.iter().find(|(other, _)| *other == rest);
        let rest = renamed.map_or(rest, |(_, own)| own);
        let own = format!("KVFS_{rest}");
        if self.read.contains(&own) {
            return Some(self.ignored(name, &own, PROTECTIVE.contains(&rest) && !is_off));
        }
        let text = if self.known.contains(name) {
            format!("`kvfs server` ignores {name}, which is a setting of another role")
        } else {
            let nearest = variables::nearest(&own, &self.read)?;
            format!("the unknown setting {name} is ignored; the nearest name is {nearest}")
        };
        Some(Ignored {
            text,
            protects_data: false,
        })
    }

    /// Reports a certificate in MinIO's default location, because MinIO would serve TLS as soon as
    /// that file exists.
    fn certificate_of_minio(&self) -> Option<Ignored> {
        let of_image = self.chosen.contains("KVFS_IMAGE_VOLUME");
        let homes = text::variable("HOME").into_iter();
        let homes = homes.chain(of_image.then(|| "/root".into()));
        let mut files = homes.map(|home_dir| Path::new(&home_dir).join(".minio/certs/public.crt"));
        let file = files.find(|file| file.exists() && !self.chosen.contains("KVFS_TLS_DIR"))?;
        let what = format!("{}, and serves plain HTTP", file.display());
        Some(self.ignored(&what, "KVFS_TLS_DIR", true))
    }

    fn ignored(&self, what: &str, instead: &str, is_protective: bool) -> Ignored {
        let text = match instead {
            "" => format!("`kvfs server` ignores {what}, and has no such setting"),
            _ => format!("`kvfs server` ignores {what}; use {instead}"),
        };
        Ignored {
            text,
            protects_data: is_protective && !self.chosen.contains(instead),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ignored_variable_gets_its_replacement() {
        let names = Names {
            read: variables::of_server(),
            known: variables::known(),
            chosen: ["KVFS_S3_AUDIT_LOG".to_string()].into(),
        };
        #[rustfmt::skip]
        let cases = [
            // variable                          end of the warning, and whether the status has it
            ("KVFS_SNAPSHOT_DIR=x",              None),
            ("KVFS_ENDPOINT=x",                  None),
            ("OTHER_ADDR=x",                     None),
            ("COORD_SNAPSHOT_DIR=x",             Some(("KVFS_SNAPSHOT_DIR", true))),
            ("DN_RESERVE_BYTES=0",               Some(("KVFS_RESERVE_BYTES", false))),
            ("EDGE_TLS_CERT=x",                  Some(("KVFS_TLS_DIR", true))),
            ("COORD_PEERS=x",                    Some(("KVFS_JOIN", false))),
            ("COORD_REPAIR_AFTR=x",              Some(("KVFS_REPAIR_AFTER", false))),
            ("KVFS_INSECURE_ADMIN=1",            Some(("another role", false))),
            ("MINIO_ROOT_PASSWORD_FILE=x",       None),
            ("MINIO_UPDATE=off",                 None),
            ("MINIO_BROWSER=on",                 None),
            ("MINIO_BROWSER=off",                Some(("KVFS_UI=false", false))),
            ("MINIO_KMS_AUTO_ENCRYPTION=off",    None),
            ("MINIO_KMS_AUTO_ENCRYPTION=on",     Some(("KVFS_ENCRYPT_NEW_BUCKETS", true))),
            ("MINIO_KMS_KES_ENDPOINT=x",         Some(("KVFS_MASTER_KEY_FILE", true))),
            ("MINIO_AUDIT_WEBHOOK_ENABLE_A=on",  Some(("KVFS_S3_AUDIT_LOG", false))),
            ("MINIO_NOTIFY_KAFKA_ENABLE=on",     Some(("`kvfs target add`", false))),
            ("MINIO_NOTIFY_NATS_ADDRESS_A=x",    Some(("forwards the events", false))),
            ("MINIO_AUDIT_BUCKET=x",             Some(("no such setting", false))),
            ("MINIO_POLICY_NAME=x",              Some(("no such setting", false))),
            ("MINIO_POLICY_PLUGIN_URL=x",        Some(("users and buckets", true))),
            ("MINIO_API_ROOT_ACCESS=off",        Some(("root key", true))),
            ("MINIO_ANYTHING=x",                 Some(("no such setting", false))),
        ];
        for (variable, expected) in cases {
            let (name, value) = variable.split_once('=').unwrap();
            let found = names.check(name, value);
            assert_eq!(found.is_some(), expected.is_some(), "{variable}");
            if let Some((found, (end, protects_data))) = found.zip(expected) {
                assert!(found.text.ends_with(end), "{}", found.text);
                assert_eq!(found.protects_data, protects_data, "{variable}");
            }
        }
    }
}
