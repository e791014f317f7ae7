//! Finds the variables that `kvfs server` ignores: those of MinIO, those of other roles such as
//! `dn` and `edge`, and misspelled ones. Values are never shown, because they can be secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};
use bootstrap::settings::{Origin, Resolved};
use bootstrap::text;
use minio::launch::is_unused_default;
use minio::variables::Support::{Harmless, Protective, Source, Unsupported};
use minio::variables::{UNREAD_DRIVES, is_switched_off, support};
use server::data_dir::DataDir;

use crate::settings::Read;
use crate::variables;

/// Logs the variables that a server ignores. Fails if one of them asks for a protection.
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
    let mut refused = Vec::new();
    for Ignored { text, severity } in find(&resolved, all) {
        match severity {
            Severity::Refusal => refused.push(text),
            Severity::Status => settings.config.warnings.push(text),
            Severity::Log => {
                tracing::warn!("{text}");
                settings.config.ignored.push(text);
            }
        }
    }
    refuse(&refused)?;
    Ok((settings, resolved))
}

/// Fails if a separate role with this name, such as `edge`, has a misspelled variable of its own
/// that asks for a protection. The variables of other roles are not its concern.
pub fn refuse_misspelled(role: &str) -> Result<()> {
    let known = variables::known();
    let all = BTreeMap::from_iter(variables::present(variables::of_process()));
    let prefix = format!("{}_", role.to_uppercase());
    let unknown = all.iter().filter(|(name, _)| !known.contains(*name));
    let refused = unknown.filter_map(|(name, value)| {
        let meant = misspelled_protection(name.strip_prefix(&prefix)?)?;
        let right = format!("{prefix}{meant}");
        let is_missed = known.contains(&right) && !all.contains_key(&right);
        (is_missed && protects(renamed(meant), is_off(value))).then(|| unknown_text(name, &right))
    });
    refuse(&Vec::from_iter(refused))
}

fn refuse(sentences: &[String]) -> Result<()> {
    ensure!(
        sentences.is_empty(),
        "these variables ask for a protection that would be off, so the server does not start \
         until you correct or remove them:\n  {}",
        sentences.join("\n  ")
    );
    Ok(())
}

/// A variable or file that was set up for this server, but has no effect.
struct Ignored {
    /// A full sentence that names the variable or file, and says what to use instead.
    text: String,
    severity: Severity,
}

/// The consequence of an ignored variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Severity {
    Log,
    /// `kvfs status` warns.
    Status,
    /// The server does not start.
    Refusal,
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
    let all = BTreeMap::from_iter(variables::present(all));
    let found = all
        .iter()
        .filter(|(name, _)| !(name.starts_with("MINIO_") && is_switched_off(name, &all)))
        .filter_map(|(name, value)| names.check(name, value));
    found.chain(names.certificate_of_minio()).collect()
}

/// Other names for the settings of a server, without their prefixes: those of other roles, and
/// those that people guess.
#[rustfmt::skip]
const RENAMED: [(&str, &str); 15] = [
    ("TLS_CERT", "TLS_DIR"), ("TLS_KEY", "TLS_DIR"), ("PEERS", "JOIN"), ("COORD_URL", "JOIN"),
    ("SELF_URL", "ADVERTISE"), ("ID", "NAME"), ("DNS", "DISKS"), ("NODES", "DISKS"),
    ("QUEUE_BYTES", "BODY_BUDGET"), ("TLS", "TLS_DIR"), ("AUDIT_LOG", "S3_AUDIT_LOG"),
    ("ENCRYPT", "ENCRYPT_NEW_BUCKETS"), ("ENCRYPTION", "ENCRYPT_NEW_BUCKETS"),
    ("MASTER_KEY", "MASTER_KEY_FILE"), ("TRUSTED_PROXY", "TRUSTED_PROXIES"),
];

/// The settings that give encryption, TLS, backups, an audit log or a limit on access, unless they
/// are off.
#[rustfmt::skip]
const PROTECTIVE: [&str; 15] = [
    "MASTER_KEY_FILE", "WRAPPED_KEY_FILE", "VAULT_KEY_URL", "ENCRYPT_NEW_BUCKETS", "TLS_DIR",
    "TLS_CERT", "TLS_KEY", "TLS_CLIENT_CA", "SNAPSHOT_DIR", "WAL_PATH", "DEFAULT_HISTORY",
    "S3_AUDIT_LOG", "S3_AUDIT_REQUIRED", "TRUSTED_PROXIES", "IGNORE_ACL_HEADERS",
];

/// The setting that limits access if it is off.
const PROTECTIVE_IF_OFF: &str = "ACL_GRANTS";

/// A name counts as a misspelling up to this edit distance.
const MAX_EDITS: usize = 2;

/// Returns the name that a server has for a setting. Both are without their prefixes.
fn renamed(name: &str) -> &str {
    let found = RENAMED.iter().find(|(other, _)| *other == name);
    found.map_or(name, |(_, own)| own)
}

/// Returns whether a value of a setting asks for a protection. `name` is without its prefix.
fn protects(name: &str, is_off: bool) -> bool {
    if is_off {
        name == PROTECTIVE_IF_OFF
    } else {
        PROTECTIVE.contains(&name)
    }
}

/// Returns the setting for a protection that `name` may misspell. Both are without their prefixes.
fn misspelled_protection(name: &str) -> Option<&'static str> {
    let all = || PROTECTIVE.into_iter().chain([PROTECTIVE_IF_OFF]);
    let mut spellings = all().map(|own| (own, own)).chain(RENAMED);
    let same = spellings.find(|(spelling, _)| stem(spelling) == stem(name));
    if let Some((_, own)) = same.filter(|(_, own)| all().any(|known| known == *own)) {
        return Some(own);
    }

    let distance = |other: &&str| strsim::osa_distance(name, other);
    // Two edits turn `WAL` into many other words, such as `CA`.
    let limit = |other: &str| if other == "WAL_PATH" { 1 } else { MAX_EDITS };
    all()
        .min_by_key(distance)
        .filter(|nearest| distance(nearest) <= limit(nearest))
}

/// Returns a name without its underscores, and without an ending that only says that it is a path.
fn stem(name: &str) -> String {
    let short = name.strip_suffix("_FILE").or(name.strip_suffix("_PATH"));
    short.unwrap_or(name).replace('_', "")
}

fn is_off(value: &str) -> bool {
    minio::variables::is_off(&text::trimmed(value).trim_matches('"').to_ascii_lowercase())
}

fn unknown_text(name: &str, nearest: &str) -> String {
    format!("the unknown setting {name} is ignored; the nearest name is {nearest}")
}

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
        if self.read.contains(name) || is_unused_default(name, value) {
            return None;
        }
        let is_off = is_off(value);
        if let Some(rest) = name.strip_prefix("MINIO_") {
            return match support(rest, is_off) {
                Harmless => None,
                Unsupported(instead) => Some(self.ignored(name, instead, Severity::Log)),
                Source(instead) => Some(self.ignored(name, instead, Severity::Status)),
                Protective(instead) => Some(self.ignored(name, instead, Severity::Refusal)),
            };
        }
        let severity_of = |setting: &str| {
            if protects(setting, is_off) {
                Severity::Refusal
            } else {
                Severity::Log
            }
        };
        if !variables::has_our_prefix(name) {
            let meant = meant_with_other_prefix(name)?;
            return Some(self.misspelled(name, meant, severity_of(meant)));
        }

        let (_, rest) = name.split_once('_')?;
        let rest = renamed(rest);
        let own = format!("KVFS_{rest}");
        if self.read.contains(&own) {
            return Some(self.ignored(name, &own, severity_of(rest)));
        }
        if self.known.contains(name) {
            return Some(Ignored {
                text: format!("`kvfs server` ignores {name}, which is a setting of another role"),
                severity: severity_of(rest),
            });
        }
        if let Some(meant) = misspelled_protection(&rest.to_uppercase()) {
            return Some(self.misspelled(name, meant, severity_of(meant)));
        }
        Some(Ignored {
            text: unknown_text(name, variables::nearest(&own, &self.read)?),
            severity: Severity::Log,
        })
    }

    fn misspelled(&self, name: &str, meant: &str, severity: Severity) -> Ignored {
        let right = format!("KVFS_{}", renamed(meant));
        if !self.read.contains(&right) {
            return self.ignored(name, "", severity);
        }
        Ignored {
            text: unknown_text(name, &right),
            ..self.ignored(name, &right, severity)
        }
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
        Some(self.ignored(&what, "KVFS_TLS_DIR", Severity::Status))
    }

    /// Describes something that is ignored. If its replacement is set, it only gets a log line.
    fn ignored(&self, what: &str, instead: &str, severity: Severity) -> Ignored {
        let text = match instead {
            "" => format!("`kvfs server` ignores {what}, and has no such setting"),
            _ => format!("`kvfs server` ignores {what}; use {instead}"),
        };
        let has_vault = self.chosen.contains("KVFS_WRAPPED_KEY_FILE");
        let is_replaced =
            self.chosen.contains(instead) || (has_vault && instead == "KVFS_MASTER_KEY_FILE");
        Ignored {
            text,
            severity: if is_replaced { Severity::Log } else { severity },
        }
    }
}

/// Returns the setting for a protection that `name` misspells in its prefix, as `KVSF_TLS_DIR`
/// does. The prefix may have only one mistake, because `ZFS_SNAPSHOT_DIR` is another program's.
fn meant_with_other_prefix(name: &str) -> Option<&'static str> {
    let name = name.to_uppercase();
    let starts = (3..=6).filter_map(|at| name.split_at_checked(at));
    starts
        .filter(|(prefix, _)| strsim::osa_distance(prefix, "KVFS_") <= 1)
        .filter_map(|(_, rest)| misspelled_protection(rest))
        .find(|meant| strsim::osa_distance(&name, &format!("KVFS_{meant}")) <= MAX_EDITS)
}

#[cfg(test)]
mod tests {
    use super::Severity::{Log, Refusal, Status};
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
            // variable                          end of the message, and its consequence
            ("KVFS_SNAPSHOT_DIR=x",              None),
            ("KVFS_ENDPOINT=x",                  None),
            ("OTHER_ADDR=x",                     None),
            ("COORD_SNAPSHOT_DIR=x",             Some(("KVFS_SNAPSHOT_DIR", Refusal))),
            ("DN_RESERVE_BYTES=0",               Some(("KVFS_RESERVE_BYTES", Log))),
            ("EDGE_TLS_CERT=x",                  Some(("KVFS_TLS_DIR", Refusal))),
            ("COORD_PEERS=x",                    Some(("KVFS_JOIN", Log))),
            ("COORD_REPAIR_AFTR=x",              Some(("KVFS_REPAIR_AFTER", Log))),
            ("KVFS_INSECURE_ADMIN=1",            Some(("another role", Log))),
            ("MINIO_ROOT_PASSWORD_FILE=x",       None),
            ("MINIO_UPDATE=off",                 None),
            ("MINIO_BROWSER=on",                 None),
            ("MINIO_BROWSER=off",                Some(("KVFS_UI=false", Log))),
            ("MINIO_KMS_AUTO_ENCRYPTION=off",    None),
            ("MINIO_KMS_AUTO_ENCRYPTION=on",     Some(("KVFS_ENCRYPT_NEW_BUCKETS", Refusal))),
            ("MINIO_KMS_KES_ENDPOINT=x",         Some(("KVFS_MASTER_KEY_FILE", Refusal))),
            ("MINIO_AUDIT_WEBHOOK_ENABLE_A=on",  Some(("KVFS_S3_AUDIT_LOG", Log))),
            ("MINIO_NOTIFY_KAFKA_ENABLE=on",     Some(("`kvfs target add`", Log))),
            ("MINIO_NOTIFY_NATS_ADDRESS_A=x",    Some(("forwards the events", Log))),
            ("MINIO_AUDIT_BUCKET=x",             Some(("no such setting", Log))),
            ("MINIO_POLICY_NAME=x",              Some(("no such setting", Log))),
            ("MINIO_POLICY_PLUGIN_URL=x",        Some(("users and buckets", Refusal))),
            ("MINIO_API_ROOT_ACCESS=off",        Some(("root key", Refusal))),
            ("MINIO_ARGS=/a",                    Some(("KVFS_DISKS", Status))),
            ("MINIO_CONFIG_ENV_FILE=x",          Some(("KVFS_CONFIG", Status))),
            ("MINIO_CONFIG_ENV_FILE=config.env", None),
            ("KVFS_ENCRYPT_NEW_BUCKET=true",     Some(("KVFS_ENCRYPT_NEW_BUCKETS", Refusal))),
            ("KVFS_ENCRYPT_NEW_BUCKET=false",    Some(("KVFS_ENCRYPT_NEW_BUCKETS", Log))),
            ("KVFS_ENCRYPTION=on",               Some(("KVFS_ENCRYPT_NEW_BUCKETS", Refusal))),
            ("KVFS_S3_AUDIT_LOGS=x",             Some(("KVFS_S3_AUDIT_LOG", Log))),
            ("KVFS_ACL_GRANT=false",             Some(("KVFS_ACL_GRANTS", Refusal))),
            ("KVFS_ACL_GRANT=true",              Some(("KVFS_ACL_GRANTS", Log))),
            ("EDGE_TLS_CRT=x",                   Some(("KVFS_TLS_DIR", Refusal))),
            ("EDGE_TLS_CLIENT_CA=x",             Some(("another role", Refusal))),
            ("KVSF_TLS_DIR=x",                   Some(("KVFS_TLS_DIR", Refusal))),
            ("kvfs_tls_dir=x",                   Some(("KVFS_TLS_DIR", Refusal))),
            ("KVFS_TLS_CERT_FILE=x",             Some(("KVFS_TLS_DIR", Refusal))),
            ("KVFS_MASTERKEY=x",                 Some(("KVFS_MASTER_KEY_FILE", Refusal))),
            ("KVFS_TRUSTED_PROXY=x",             Some(("KVFS_TRUSTED_PROXIES", Refusal))),
            ("KVFS_ENCRYPTION=none",             Some(("KVFS_ENCRYPT_NEW_BUCKETS", Log))),
            ("KVFS_CA_PATH=x",                   Some(("KVFS_WAL_PATH", Log))),
            ("ZFS_SNAPSHOT_DIR=x",               None),
            ("MINIO_ANYTHING=x",                 Some(("no such setting", Log))),
        ];
        for (variable, expected) in cases {
            let (name, value) = variable.split_once('=').unwrap();
            let found = names.check(name, value);
            assert_eq!(found.is_some(), expected.is_some(), "{variable}");
            if let Some((found, (end, severity))) = found.zip(expected) {
                assert!(found.text.ends_with(end), "{}", found.text);
                assert_eq!(found.severity, severity, "{variable}");
            }
        }
    }
}
