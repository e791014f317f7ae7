//! The variables of MinIO that `kvfs server` reads, and the treatment of all others.

use std::collections::BTreeMap;

use Support::{Harmless, Protective, Source, Unsupported};

/// Other names of settings. The first one that is set counts.
#[rustfmt::skip]
pub const ALIASES: [(&str, &[&str]); 7] = [
    ("KVFS_ROOT_USER", &["MINIO_ROOT_USER", "MINIO_ACCESS_KEY"]),
    ("KVFS_ROOT_PASSWORD", &["MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"]),
    ("KVFS_BUCKETS", &["MINIO_DEFAULT_BUCKETS"]),
    ("KVFS_CORS_ORIGINS", &["MINIO_API_CORS_ALLOW_ORIGIN"]),
    ("KVFS_S3_REGION", &["MINIO_SITE_REGION", "MINIO_REGION", "MINIO_REGION_NAME"]),
    ("KVFS_S3_DOMAIN", &["MINIO_DOMAIN"]),
    ("KVFS_REDUNDANCY", &["MINIO_STORAGE_CLASS_STANDARD"]),
];

/// The treatment of a variable of MinIO that no setting reads.
#[derive(Clone, Copy)]
pub enum Support {
    /// The variable is ignored, because kvfs does not need its effect.
    Harmless,
    /// The variable gets a warning that names this replacement, unless that is empty.
    Unsupported(&'static str),
    /// Like `Unsupported`, but the variable names drives or further settings, so `kvfs status`
    /// warns too until the replacement is set.
    Source(&'static str),
    /// The variable asks for a protection, so the server does not start until this replacement is
    /// set, or the variable is removed.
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
    ("OPERATOR_",                   Harmless),
    ("PROMETHEUS_JOB_ID",           Harmless),
    ("KMS_AUTO_ENCRYPTION",         Protective("KVFS_ENCRYPT_NEW_BUCKETS")),
    ("KMS_",                        Protective("KVFS_MASTER_KEY_FILE")),
    ("SSE_",                        Protective("KVFS_MASTER_KEY_FILE")),
    // Name the subsystems, because applications have variables such as `MINIO_AUDIT_BUCKET`.
    ("AUDIT_WEBHOOK_",              Protective("KVFS_S3_AUDIT_LOG")),
    ("AUDIT_KAFKA_",                Protective("KVFS_S3_AUDIT_LOG")),
    ("AUDIT_LOGGER_HTTP_",          Protective("KVFS_S3_AUDIT_LOG")),
    ("POLICY_PLUGIN_",              Protective("the policies of users and buckets")),
    ("POLICY_OPA_",                 Protective("the policies of users and buckets")),
    ("IDENTITY_PLUGIN_",            Protective("`kvfs oidc`")),
    ("API_ROOT_ACCESS=off",         Protective("`kvfs keys remove`, and set no root key")),
    ("API_ROOT_ACCESS",             Harmless),
    ("WORM",                        Protective("object lock")),
    ("SCHEME",                      Protective("KVFS_TLS_DIR")),
    ("CERT",                        Protective("KVFS_TLS_DIR")),
    ("CONFIG_ENV_FILE",             Source("variables, or KVFS_CONFIG")),
    ("ARGS=",                       Source("KVFS_DISKS")),
    ("ENDPOINTS=",                  Source("KVFS_DISKS")),
    ("CONFIG=",                     Source("KVFS_DISKS")),
    ("STORAGE_CLASS_",              Unsupported("KVFS_REDUNDANCY")),
    ("COMPRESS",                    Unsupported("KVFS_COMPRESSION")),
    ("ADDRESS",                     Unsupported("KVFS_ADDR")),
    ("API_PORT_NUMBER",             Unsupported("KVFS_ADDR")),
    ("OPTS",                        Unsupported("the flags of `kvfs server`")),
    ("CONSOLE_",                    Unsupported("/ui/ on the S3 port")),
    ("BROWSER_",                    Unsupported("")),
    ("BROWSER=off",                 Unsupported("KVFS_UI=false")),
    ("BROWSER",                     Harmless),
    ("DISTRIBUTED_",                Unsupported("KVFS_JOIN")),
    ("SERVER_URL",                  Unsupported("KVFS_PUBLIC_URL")),
    ("IDENTITY_OPENID_REDIRECT_URI", Unsupported("the redirect URI https://HOST/ui/ at the provider")),
    ("IDENTITY_OPENID_",            Unsupported("`kvfs oidc`")),
    ("NOTIFY_WEBHOOK_",             Unsupported("`kvfs target add`")),
    ("NOTIFY_KAFKA_",               Unsupported("`kvfs target add`")),
    ("NOTIFY_AMQP_",                Unsupported("`kvfs target add`")),
    ("NOTIFY_",                     Unsupported("a webhook that forwards the events")),
    ("PROMETHEUS_",                 Unsupported("/metrics with KVFS_METRICS_TOKEN")),
];

/// The variables that can name MinIO's drives, and that `kvfs server` does not read.
pub const UNREAD_DRIVES: [&str; 3] = ["MINIO_ARGS", "MINIO_ENDPOINTS", "MINIO_CONFIG"];

/// The variables that block a first start as a replacement for MinIO, each with the harm of
/// ignoring it. They match like those of [`MINIO`], so a name that ends with `=` has no suffix.
#[rustfmt::skip]
const BLOCKERS: [(&str, &str); 11] = [
    ("CONFIG=", "the drives and the root key in that file would not be used. Name them in \
        MINIO_VOLUMES, MINIO_ROOT_USER and MINIO_ROOT_PASSWORD instead"),
    ("ETCD_ENDPOINTS=", "the users and policies in etcd would be missing. Copy them from the \
        running MinIO with `kvfs import --from`"),
    ("IDENTITY_LDAP_SERVER_ADDR", "the users in LDAP could not reach their data. Connect the \
        directory through an OpenID provider"),
    ("IDENTITY_TLS_ENABLE", "clients that sign in with a certificate could not reach their data. \
        Give them access keys"),
    ("IDENTITY_OPENID_KEYCLOAK_ADMIN_URL", "a person who is disabled in Keycloak would keep a \
        running session for up to 12 hours"),
    ("LAMBDA_WEBHOOK_ENABLE", "no function would redact or transform the objects that clients read"),
    ("ROOTDRIVE_THRESHOLD_SIZE", SYSTEM_DISK),
    ("ROOTDISK_THRESHOLD_SIZE", SYSTEM_DISK),
    ("GROUPNAME=", "the server would run as root. Choose its user with `docker run --user` instead"),
    ("BROWSER_SESSION_DURATION", LONGER_SESSIONS),
    ("STS_DURATION", LONGER_SESSIONS),
];

const SYSTEM_DISK: &str =
    "a new store could start on the system disk. Check that all drives are mounted";
const LONGER_SESSIONS: &str = "sessions could last for 12 hours, which is longer than it allows";

/// Removes the variables of [`BLOCKERS`] that are in effect, and returns a sentence about each.
///
/// The server refuses [`Protective`] variables later, when it has read its own settings. `--check`
/// never gets that far, and sets `with_protective` to learn about them here.
pub(crate) fn take_blockers(
    all: &mut BTreeMap<String, String>,
    with_protective: bool,
) -> Vec<String> {
    let given = all.clone();
    let value_of = |name: &str| {
        let value = bootstrap::text::trimmed(given.get(name)?).trim_matches(['"', '\'']);
        (!value.is_empty()).then(|| value.to_ascii_lowercase())
    };
    let mut blockers = Vec::new();
    for name in given.keys() {
        let (Some(rest), Some(value)) = (name.strip_prefix("MINIO_"), value_of(name)) else {
            continue;
        };
        let entry = format!("{rest}=");
        if let Some((_, harm)) = BLOCKERS.iter().find(|(start, _)| entry.starts_with(start)) {
            // The switch of a subsystem overrides its address. Other variables are their own
            // switch.
            let switch = name
                .replace("SERVER_ADDR", "ENABLE")
                .replace("KEYCLOAK_ADMIN_URL", "ENABLE");
            let is_moot = value_of(&switch).is_some_and(|value| is_off(&value))
                || (name.ends_with("_DURATION") && allows_our_sessions(&value));
            if !is_moot {
                blockers.push(format!("kvfs does not support {name}, so {harm}"));
                all.remove(name);
            }
        } else if with_protective
            && let Protective(instead) = support(rest, is_off(&value))
            && value_of(instead).is_none()
            && !is_switched_off(name, &given)
            // Kubernetes adds such variables for a service with a name like `minio-kms`.
            && !["_PORT", "_SERVICE_"].iter().any(|link| name.contains(link))
        {
            blockers.push(format!(
                "kvfs does not support {name}, which protects data. Use {instead}"
            ));
        }
    }
    blockers
}

/// Returns whether a duration of MinIO, such as `8h` or `7d`, is at least our longest session.
fn allows_our_sessions(value: &str) -> bool {
    let days = value
        .split_once('d')
        .and_then(|(days, _)| days.parse::<u32>().ok());
    days.is_some_and(|days| days > 0)
        || bootstrap::durations::parse(value).is_ok_and(|limit| limit.as_secs() >= 12 * 3600)
}

/// Returns whether a value in lower case switches its setting off.
pub fn is_off(value: &str) -> bool {
    ["off", "false", "no", "none", "0", "disabled", "http"].contains(&value)
}

/// Returns whether `name` is a detail of a subsystem whose switch is off among `all` variables, as
/// `MINIO_AUDIT_WEBHOOK_ENDPOINT` is beside `MINIO_AUDIT_WEBHOOK_ENABLE=off`.
pub fn is_switched_off(name: &str, all: &BTreeMap<String, String>) -> bool {
    let switches_off = |(switch, value): (&String, &String)| {
        let subsystem = switch.split_once("_ENABLE").map(|(subsystem, _)| subsystem);
        let value = unquoted(bootstrap::text::trimmed(value)).to_ascii_lowercase();
        // A subsystem has two words after `MINIO_`. A shorter name may be an application's.
        subsystem.is_some_and(|start| start.matches('_').count() >= 2 && name.starts_with(start))
            && is_off(&value)
    };
    !name.contains("_ENABLE") && all.iter().any(switches_off)
}

/// Returns the treatment of a name without `MINIO_`.
pub fn support(name: &str, is_off: bool) -> Support {
    let entry = format!("{name}={}", if is_off { "off" } else { "" });
    match MINIO.iter().find(|(start, _)| entry.starts_with(start)) {
        Some((start, Protective(_) | Source(_))) if is_off && !start.ends_with("=off") => Harmless,
        Some((_, support)) => *support,
        None => Unsupported(""),
    }
}

/// Returns whether the value of a switch means on.
pub(crate) fn is_on(value: &str) -> bool {
    ["on", "true", "yes", "1", "enabled"].contains(&value.to_ascii_lowercase().as_str())
}

/// Returns a value without the pair of quotes around it.
pub(crate) fn unquoted(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or(inside('\'')).unwrap_or(value)
}

/// Explains how MinIO reads a line of its file, if people expect something else. The explanation
/// never quotes the line, which can have a secret.
pub(crate) fn surprise_in(line: &str) -> Option<&'static str> {
    if line.contains('\r') {
        return Some("a CR alone does not end a line; save the file with LF or CRLF");
    }
    let (_, value) = line.split_once('=').filter(|_| !line.starts_with('#'))?;
    let quoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.trim().strip_prefix(quote)?.split_once(quote));
    let has_comment = match quoted {
        Some((_, rest)) => rest.trim_start().starts_with('#'),
        None => value.contains(" #") || value.contains("\t#"),
    };
    has_comment.then_some(
        "the text from # on is part of the value; put a comment on its own line, or the whole \
         value in quotes",
    )
}
