//! The settings of a running server, from which `kvfs cluster token --name` derives those of
//! another server.
//!
//! A command cannot find them out alone, because the server may have got them as flags, or from an
//! environment that the command lacks. So the server reports them. They contain passwords, so the
//! server encrypts them with the cluster secret. An administrator who lacks that secret learns
//! nothing, and a command that can decrypt them knows that it has the right secret.

use std::collections::BTreeMap;

use admin_api::endpoints::responses::SealedSettings;
use bootstrap::Secret;
use bootstrap::seal::{Purpose, SealError, Sealer};
use domain::id::{hex, unhex_to_vec};
use domain::secret::Sealed;
use platform::Entropy;

/// The name under which the settings are encrypted. No row of the configuration has such a path.
const SEALED_AS: &str = "the settings of a server";

/// The settings that a server was given, by the names of their variables. It has no `Debug`,
/// because some values are secrets.
#[derive(Clone, Default)]
pub struct GivenSettings(pub BTreeMap<String, String>);

impl GivenSettings {
    /// Encrypts the settings with the current key of `sealer`.
    pub fn seal(
        &self,
        sealer: &Sealer,
        entropy: &dyn Entropy,
    ) -> Result<SealedSettings, SealError> {
        let json = serde_json::to_vec(&self.0).expect("a map of texts is valid JSON");
        let sealed = sealer.seal(entropy, Purpose::Config, SEALED_AS, &json)?;
        Ok(SealedSettings {
            sealed: hex(&sealed.0),
        })
    }

    /// Decrypts the settings with the cluster secret, as the operator knows it.
    pub fn open(response: &SealedSettings, secret: &Secret) -> Result<Self, SealError> {
        let bytes = unhex_to_vec(&response.sealed).ok_or(SealError::Damaged)?;
        let forms = crate::secret::forms(secret);
        let sealer = Sealer::new(forms.iter().map(Secret::expose));
        let json = sealer.open(Purpose::Config, SEALED_AS, &Sealed(bytes))?;
        let settings = serde_json::from_slice(&json).map_err(|_| SealError::Damaged)?;
        Ok(Self(settings))
    }
}

/// How far the value of a setting holds for another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All servers have the same value.
    Cluster,
    /// It names files that the server reads. The other machine needs such files too.
    File,
    /// It depends on the machine, but similar machines have the same value.
    Machine,
    /// It describes or excuses this one server, and would be wrong for another.
    Server,
    /// It is a listener on one address of this machine.
    Listener,
    /// The other server gets a value of its own, or its image sets the value.
    Replaced,
}

impl Scope {
    /// Returns the scope of a setting. The endings of the names decide where they can, so that a
    /// command also treats the settings of a newer server correctly.
    pub fn of(name: &str, value: &str) -> Self {
        let ends_with = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        match name {
            "KVFS_NAME" | "KVFS_JOIN" | "KVFS_DISKS" | "KVFS_IMAGE_VOLUME" | "MINIO_VOLUMES"
            | "MINIO_DATA_DIR" => Self::Replaced,
            "KVFS_ADVERTISE" | "KVFS_DOMAIN" | "KVFS_ALLOW_SHARED_DISK" | "KVFS_AWAIT_RESTORE" => {
                Self::Server
            }
            "KVFS_MEMORY"
            | "KVFS_MAX_CONNECTIONS"
            | "KVFS_BODY_BUDGET"
            | "KVFS_READY_FILE"
            | "KVFS_S3_AUDIT_LOG"
            | "KVFS_LOG_TAILS" => Self::Machine,
            "KVFS_TLS_DIR" | "AWS_CA_BUNDLE" => Self::File,
            _ if ends_with(&["_FILE", "_CERTIFICATE"]) => Self::File,
            _ if ends_with(&["_DIR", "_PATH", "_BYTES"]) => Self::Machine,
            _ if ends_with(&["_ADDR"]) => match host_of(value) {
                "" | "0.0.0.0" | "[::]" => Self::Cluster,
                _ if is_loopback(value) => Self::Machine,
                _ => Self::Listener,
            },
            _ => Self::Cluster,
        }
    }
}

/// Returns whether only the machine itself can reach `host:port`.
pub fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    let parsed = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host.starts_with("127.")
        || host == "localhost"
        || parsed.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

fn host_of(address: &str) -> &str {
    let address = address.trim();
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use bootstrap::SystemEntropy;

    use super::*;

    #[test]
    fn only_the_cluster_secret_opens_the_settings() {
        let [secret, other] = ["ab", "cd"].map(|digits| Secret::new(&digits.repeat(32)).unwrap());
        let settings = GivenSettings([("KVFS_ROOT_PASSWORD".into(), "password".into())].into());
        let sealer = Sealer::new([secret.expose()]);
        let response = settings.seal(&sealer, &SystemEntropy).unwrap();

        assert!(!response.sealed.contains(&hex(b"password")));
        let opened = GivenSettings::open(&response, &secret).unwrap();
        assert_eq!(opened.0, settings.0);
        let refused = GivenSettings::open(&response, &other).err();
        assert_eq!(refused, Some(SealError::OtherKey));
    }

    #[test]
    fn loopback_includes_its_mapped_form() {
        assert!(is_loopback("[::1]:9000"));
        assert!(is_loopback("[::ffff:127.0.0.1]:9000"));
        assert!(!is_loopback("[::ffff:192.0.2.7]:9000"));
    }

    #[test]
    fn settings_of_one_machine_are_told_apart() {
        #[rustfmt::skip]
        let cases = [
            ("KVFS_ADDR",            ":9000",          Scope::Cluster),
            ("KVFS_ADDR",            "[::]:9000",      Scope::Cluster),
            ("KVFS_ADDR",            "127.0.0.1:9000", Scope::Machine),
            ("KVFS_ADDR",            "10.0.0.7:9000",  Scope::Listener),
            ("KVFS_CLUSTER_ADDR",    "a:9002",         Scope::Listener),
            ("KVFS_ADVERTISE",       "a:9002",         Scope::Server),
            ("KVFS_DOMAIN",          "rack-1",         Scope::Server),
            ("KVFS_S3_DOMAIN",       "s3.example.org", Scope::Cluster),
            ("KVFS_MASTER_KEY_FILE", "/etc/kvfs/key",  Scope::File),
            ("KVFS_TLS_DIR",         "/etc/kvfs/tls",  Scope::File),
            ("KVFS_READY_FILE",      "/run/ready",     Scope::Machine),
            ("KVFS_SNAPSHOT_DIR",    "/backups",       Scope::Machine),
            ("KVFS_MEMORY",          "4GiB",           Scope::Machine),
            ("MINIO_VOLUMES",        "/mnt/d1",        Scope::Replaced),
        ];
        for (name, value, scope) in cases {
            assert_eq!(Scope::of(name, value), scope, "{name}={value}");
        }
    }
}
