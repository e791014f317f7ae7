//! Finds the variables that a server ignores: those of MinIO, those of other roles, and misspelled
//! ones. Values are never shown, because they can be secrets.

use std::collections::BTreeSet;
use std::path::Path;

use bootstrap::settings::{Origin, Resolved};
use bootstrap::text;

use crate::settings::Read;
use crate::variables;
use Support::{Harmless, Protective, Unsupported};

/// Logs what a server ignores. Whatever protects data becomes a warning of its settings instead.
pub fn report(read: Read) -> Read {
    // A misspelled name can be the cause of an error.
    let (mut settings, resolved) = read.inspect_err(|_| variables::warn_about_unknown())?;
    for ignored in find(&resolved) {
        if ignored.protects_data {
            settings.config.warnings.push(ignored.text);
        } else {
            tracing::warn!("{}", ignored.text);
        }
    }
    Ok((settings, resolved))
}

/// Something that was set up for this server, and has no effect.
struct Ignored {
    /// A full sentence with its name, and with what to use instead.
    text: String,
    /// Whether the data is less protected than the operator expects.
    protects_data: bool,
}

/// Returns what a server with these settings ignores in the environment of this process.
fn find(resolved: &[Resolved]) -> Vec<Ignored> {
    let chosen = resolved.iter().filter(|it| it.origin != Origin::Default);
    let names = Names {
        read: variables::of_server(),
        known: variables::known(),
        chosen: chosen.map(|it| it.name.clone()).collect(),
    };
    let found = variables::present().filter_map(|(name, value)| names.check(&name, &value));
    found.chain(names.certificate_of_minio()).collect()
}

/// The treatment of a variable of MinIO that no setting reads.
#[derive(Clone, Copy)]
enum Support {
    /// Its effect is not needed.
    Harmless,
    /// It gets a warning that names this replacement, unless that is empty.
    Unsupported(&'static str),
    /// The same, and the status warns too, until the replacement is set.
    Protective(&'static str),
}

/// The beginnings of names, after `MINIO_`. The first match counts, and any other name is
/// unsupported. A name with `=off` only matches a switch that is off.
#[rustfmt::skip]
const MINIO: &[(&str, Support)] = &[
    ("UPDATE",                      Harmless),
    ("CALLHOME_",                   Harmless),
    ("SUBNET_",                     Harmless),
    ("LICENSE",                     Harmless),
    ("CI_CD",                       Harmless),
    ("SKIP_CLIENT",                 Harmless),
    ("FORCE_NEW_KEYS",              Harmless),
    ("BROWSER_LOGIN_ANIMATION",     Harmless),
    ("KMS_AUTO_ENCRYPTION",         Protective("KVFS_ENCRYPT_NEW_BUCKETS")),
    ("KMS_",                        Protective("KVFS_MASTER_KEY_FILE")),
    ("SSE_",                        Protective("KVFS_MASTER_KEY_FILE")),
    ("AUDIT_",                      Protective("KVFS_S3_AUDIT_LOG")),
    ("POLICY_",                     Protective("the policies of users and buckets")),
    ("IDENTITY_PLUGIN_",            Protective("`kvfs oidc`")),
    ("API_ROOT_ACCESS=off",         Protective("`kvfs keys remove`, and set no root key")),
    ("API_ROOT_ACCESS",             Harmless),
    ("WORM",                        Protective("object lock")),
    ("SCHEME",                      Protective("KVFS_TLS_DIR")),
    ("CERT",                        Protective("KVFS_TLS_DIR")),
    ("CONFIG_ENV_FILE",             Protective("variables, or KVFS_CONFIG")),
    ("STORAGE_CLASS_",              Unsupported("KVFS_REDUNDANCY")),
    ("ADDRESS",                     Unsupported("KVFS_ADDR")),
    ("API_PORT_NUMBER",             Unsupported("KVFS_ADDR")),
    ("OPTS",                        Unsupported("the flags of `kvfs server`")),
    ("CONSOLE_",                    Unsupported("/ui/ on the S3 port")),
    ("BROWSER_",                    Unsupported("")),
    ("BROWSER=off",                 Unsupported("KVFS_UI=false")),
    ("BROWSER",                     Harmless),
    ("DISTRIBUTED_",                Unsupported("KVFS_JOIN")),
    ("IDENTITY_OPENID_",            Unsupported("`kvfs oidc`")),
    ("NOTIFY_WEBHOOK_",             Unsupported("`kvfs target add`")),
    ("PROMETHEUS_",                 Unsupported("/metrics with KVFS_METRICS_TOKEN")),
];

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
    /// The variables of a server, and of the commands that run on its machine.
    read: BTreeSet<String>,
    /// Those of all roles.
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
        let is_off = ["off", "false", "no", "0", "http"].contains(&&*value);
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

    /// MinIO serves TLS as soon as this file exists.
    fn certificate_of_minio(&self) -> Option<Ignored> {
        let of_image = self.chosen.contains("KVFS_IMAGE_VOLUME");
        let homes = text::variable("HOME").into_iter();
        let homes = homes.chain(of_image.then(|| "/root".into()));
        let mut files = homes.map(|it| Path::new(&it).join(".minio/certs/public.crt"));
        let file = files.find(|it| it.exists() && !self.chosen.contains("KVFS_TLS_DIR"))?;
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

fn support(name: &str, is_off: bool) -> Support {
    let entry = format!("{name}={}", if is_off { "off" } else { "" });
    match MINIO.iter().find(|(start, _)| entry.starts_with(start)) {
        Some((start, Protective(_))) if is_off && !start.ends_with("=off") => Harmless,
        Some((_, support)) => *support,
        None => Unsupported(""),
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
