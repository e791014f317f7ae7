//! The variables of MinIO that `kvfs server` reads, and the treatment of all others.

use Support::{Harmless, Protective, Unsupported};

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
    ("COMPRESS",                    Unsupported("KVFS_COMPRESSION")),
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

/// Returns the treatment of a name without `MINIO_`.
pub fn support(name: &str, is_off: bool) -> Support {
    let entry = format!("{name}={}", if is_off { "off" } else { "" });
    match MINIO.iter().find(|(start, _)| entry.starts_with(start)) {
        Some((start, Protective(_))) if is_off && !start.ends_with("=off") => Harmless,
        Some((_, support)) => *support,
        None => Unsupported(""),
    }
}

/// Returns whether the value of a switch means on.
pub(crate) fn is_on(value: &str) -> bool {
    ["on", "true", "yes", "1", "enabled"].contains(&value.to_ascii_lowercase().as_str())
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
