//! Turns the arguments and the variables of `minio server` into the settings of `kvfs server`.
//!
//! Each variable that is translated is removed, so that the server can name all others. MinIO's
//! defaults only fill what the user has not set.

mod arguments;
mod disks;
mod distributed;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bootstrap::text;

use self::arguments::Arguments;
use self::disks::Disks;
pub use self::disks::{BITNAMI, MINIO_DISKS, ON_DISK, ON_DRIVE, expand};
pub use self::distributed::Cluster;
use crate::compatibility::{Compatibility, DEFAULT_KEY, InPlace};
use crate::first_start::{DEFAULT_RATE, FirstStart, KEEP, NoVolume, RATE, SKIP, Target};
use crate::folders::Folders;
use crate::obstacle::Skips;
use crate::variables::{ALIASES, is_on, surprise_in};
use crate::volume::Volume;
use crate::webhooks::{self, Webhook};

/// The names under which the binary is `minio`. The image has links with these names.
pub const NAMES: [&str; 2] = ["minio", "docker-entrypoint.sh"];

/// Where Docker and Podman mount secrets.
const SECRETS: &str = "/run/secrets";

/// The variables that MinIO's image sets. Tools that recreate a container keep them.
const DEFAULT_FILES: [(&str, &str); 6] = [
    ("MINIO_CONFIG_ENV_FILE", "config.env"),
    ("MINIO_ROOT_USER_FILE", "access_key"),
    ("MINIO_ROOT_PASSWORD_FILE", "secret_key"),
    ("MINIO_ACCESS_KEY_FILE", "access_key"),
    ("MINIO_SECRET_KEY_FILE", "secret_key"),
    ("MINIO_KMS_SECRET_KEY_FILE", "kms_master_key"),
];

/// The result of a command line.
pub enum Command {
    /// Print this, and end.
    Print(String),
    /// Start a server.
    Server(Box<Launch>),
}

/// The start of a server.
pub struct Launch {
    /// All variables, with ours in place of those of MinIO.
    pub variables: BTreeMap<String, String>,
    /// Whether the log is JSON.
    pub is_json: bool,
    /// Whether MinIO still has the ports, so that the server may listen only on loopback.
    pub only_prepares: bool,
    /// The log filter if the user names none.
    pub log_filter: Option<&'static str>,
    /// A master key, as a line of the key file.
    pub master_key: Option<String>,
    /// The file that has this key, unless a variable has it.
    pub master_key_file: Option<PathBuf>,
    /// The file that has given further variables.
    pub variables_file: Option<PathBuf>,
    /// The id of the root key if no variable names one.
    pub default_root_key: &'static str,
    /// Problems for the log and the status.
    pub warnings: Vec<String>,
    /// The servers of a distributed command line.
    pub cluster: Option<Cluster>,
    /// The extension for the server.
    pub extension: Arc<Compatibility>,
}

/// Returns the line for standard error when the server is ready. Programs wait for it.
pub fn ready_line(url: &str) -> String {
    format!("API: {url}")
}

/// Translates the words after the name of the program. Creates the directories of a new store.
pub fn translate(words: &[String], variables: BTreeMap<String, String>) -> Result<Command> {
    let mut arguments = arguments::parse(words)?;
    if let Some(text) = arguments.text {
        return Ok(Command::Print(text));
    }
    let mut variables = Variables(variables);
    variables.drop_missing_defaults();
    let mut warnings = Vec::new();
    let variables_file = variables.read_file(&mut warnings)?;

    let cluster = Cluster::read(&mut variables, &mut arguments, &mut warnings)?;
    let accepts_any_disk = ["MINIO_CI_CD", "KVFS_ALLOW_SHARED_DISK"]
        .iter()
        .filter_map(|name| variables.0.get(*name))
        .any(|value| is_on(unquoted(value)));
    let disks = variables.disks(&arguments)?;
    if !accepts_any_disk {
        warnings.extend(disks.check_mounts()?);
    }
    let (first_start, no_volume) = variables.first_start(&disks, &arguments)?;
    if arguments.only_prepares {
        ensure!(
            first_start.is_some(),
            "--prepare: these directories have no files of MinIO"
        );
        ensure!(
            cluster.is_none() && !variables.has("KVFS_JOIN"),
            "--prepare works for one server; let others join after the move"
        );
    }
    // A server that joins with the secret must not give its cluster the default key.
    if let Some(cluster) = cluster.as_ref().filter(|_| variables.has_cluster_secret()) {
        cluster.fill(&mut variables);
    }
    variables.root_key(&disks, first_start.is_some())?;
    if let Some(cluster) = &cluster {
        cluster.fill(&mut variables);
    }
    variables.listeners(&arguments);
    warnings.extend(variables.certificates(&arguments));
    let master_key_file = variables.master_key_file();
    let (named_key, master_key) = variables.encryption(master_key_file.as_deref())?.unzip();
    let mut old_defaults = Vec::from_iter(variables.acl_grants(&disks));
    if !disks.has_new_defaults() && !variables.has("KVFS_LOG") {
        old_defaults.push(
            "each request is logged, and Docker's log has no limit by default; set KVFS_LOG to \
             info,access=warn to end that, or to info to end this warning",
        );
    }
    let in_place = InPlace {
        first_start,
        no_volume,
        folders: Folders::new(disks.named.clone()),
        named_key,
        webhooks: variables.webhooks()?,
        has_public_metrics: variables.take("MINIO_PROMETHEUS_AUTH_TYPE").as_deref()
            == Some("public"),
        old_defaults,
        is_distributed: cluster.is_some(),
    };

    if arguments.only_checks {
        let first_start = in_place
            .first_start
            .context("--check: these directories have no files of MinIO")?;
        return first_start.check().map(Command::Print);
    }
    warnings.extend(disks.warnings());
    disks.create()?;
    if cluster.is_some() {
        Cluster::mark(&disks)?;
    }
    Ok(Command::Server(Box::new(Launch {
        variables: variables.0,
        is_json: arguments.is_json,
        only_prepares: arguments.only_prepares,
        // MinIO logs no requests, so its set-ups do not limit Docker's log.
        log_filter: disks.has_new_defaults().then_some("info,access=warn"),
        master_key,
        master_key_file,
        variables_file,
        default_root_key: DEFAULT_KEY,
        warnings,
        cluster,
        extension: Arc::new(Compatibility::new(Some(in_place))),
    })))
}

struct Variables(BTreeMap<String, String>);

impl Variables {
    fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| !value.is_empty())
    }

    /// Removes a variable, and returns its value unless that is empty.
    fn take(&mut self, name: &str) -> Option<String> {
        // `docker run --env-file` keeps the quotes that MinIO's files have.
        let value = unquoted(text::trimmed(&self.0.remove(name)?)).to_string();
        (!value.is_empty()).then_some(value)
    }

    fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.insert(name.into(), value.into());
    }

    /// Sets a variable that the user has not set.
    fn fill(&mut self, name: &str, value: impl Into<String>) {
        if !self.has(name) {
            self.set(name, value);
        }
    }

    /// Removes those of [`DEFAULT_FILES`] whose files do not exist.
    fn drop_missing_defaults(&mut self) {
        let is_missing = |path: &Path| matches!(path.try_exists(), Ok(false));
        self.0.retain(|name, file| {
            !(DEFAULT_FILES.contains(&(name.as_str(), file.as_str()))
                && is_missing(Path::new(file.as_str()))
                && is_missing(&Path::new(SECRETS).join(file.as_str())))
        });
    }

    /// Adds the lines `NAME=VALUE` of `MINIO_CONFIG_ENV_FILE`. They replace other variables.
    /// Returns its path.
    fn read_file(&mut self, warnings: &mut Vec<String>) -> Result<Option<PathBuf>> {
        let Some(path) = self.take("MINIO_CONFIG_ENV_FILE") else {
            return Ok(None);
        };
        let about = || format!("MINIO_CONFIG_ENV_FILE: reading {path}");
        let content = text::read(Path::new(&path)).with_context(about)?;
        for (line, number) in content.lines().map(str::trim).zip(1..) {
            if let Some(surprise) = surprise_in(line) {
                let warning = format!("{path}, line {number}: as in MinIO, {surprise}");
                // The log has not begun, and the value may keep the server from starting.
                eprintln!("warning: {warning}");
                warnings.push(warning);
            }
            if !line.is_empty() && !line.starts_with('#') {
                let pair = line.trim_start_matches("export ").split_once('=');
                let (name, value) =
                    pair.with_context(|| format!("{path}, line {number}: expected NAME=VALUE"))?;
                self.set(name.trim(), unquoted(value.trim()));
            }
        }
        // Under systemd, the file is also the unit's environment, and so names itself.
        if let Some(named) = self.take("MINIO_CONFIG_ENV_FILE") {
            anyhow::ensure!(
                named == path,
                "{path} sets MINIO_CONFIG_ENV_FILE to {named}, but only one such file is read"
            );
        }
        Ok(Some(path.into()))
    }

    fn disks(&mut self, arguments: &Arguments) -> Result<Disks> {
        let words = |list: &str, separator| {
            Vec::from_iter(
                list.split(separator)
                    .filter(|word| !word.is_empty())
                    .map(String::from),
            )
        };
        let listed = MINIO_DISKS
            .map(|name| self.take(name))
            .into_iter()
            .flatten()
            .next();
        let usual = if Path::new(BITNAMI).is_dir() {
            Some(BITNAMI.into())
        } else {
            self.0.get("KVFS_IMAGE_VOLUME").cloned()
        };
        let sources = [
            Some(arguments.directories.clone()),
            self.take("KVFS_DISKS").map(|list| words(&list, ',')),
            listed.map(|list| words(&list, ' ')),
            usual.map(|path| vec![path]),
        ];
        let patterns = sources
            .into_iter()
            .flatten()
            .find(|patterns| !patterns.is_empty());
        let mut disks = Disks::find(&patterns.context("name a directory: minio server /data")?)?;

        let shown = |path: &PathBuf| path.to_string_lossy().into_owned();
        self.set(
            "KVFS_DISKS",
            Vec::from_iter(disks.disks.iter().map(shown)).join(","),
        );
        if let Some(named) = self.0.get("KVFS_DATA_DIR") {
            disks.is_new &= !Path::new(named).join("server.toml").exists();
        }
        if !self.has("KVFS_DATA_DIR") {
            disks.check_one_data_dir()?;
        }
        if let Some(data_dir) = &disks.data_dir {
            self.fill("KVFS_DATA_DIR", shown(data_dir));
        }
        if disks.named.len() > 1 {
            // The status names the disks that share a file system.
            self.fill("KVFS_ALLOW_SHARED_DISK", "true");
        }
        Ok(disks)
    }

    /// Returns the import, if MinIO's files are there. Call [`Self::disks`] first.
    fn first_start(
        &mut self,
        disks: &Disks,
        arguments: &Arguments,
    ) -> Result<(Option<FirstStart>, NoVolume)> {
        let skipped = self.take(SKIP).unwrap_or_default();
        // A key that MinIO is changing looks damaged.
        let passes_over = arguments.only_prepares && !arguments.only_checks;
        let changing = if passes_over { "damaged" } else { "" };
        let skips = Skips::parse(&format!("{skipped},{changing}")).context(SKIP)?;
        let rate = self
            .take(RATE)
            .map_or(Ok(DEFAULT_RATE), |text| bootstrap::sizes::parse_rate(&text));
        let rate = rate.ok().filter(|rate| *rate >= 1 << 20);
        let rate = rate.with_context(|| format!("{RATE}: expected a rate of at least 1MiB/s"))?;
        let mut no_volume = NoVolume {
            problem: None,
            kept: self.take(KEEP),
        };
        if !disks.named.iter().any(|disk| Volume::is_in(disk)) {
            return Ok((None, no_volume));
        }
        let volume = match Volume::open(&disks.named, skips.clone()) {
            // Only the metadata says whether the store still needs the volume.
            Err(error) if !(disks.is_new || arguments.only_checks || arguments.only_prepares) => {
                no_volume.problem = Some(format!("{error:#}"));
                return Ok((None, no_volume));
            }
            opened => opened?,
        };

        let value = |name: &str| self.0.get(name).filter(|value| !value.is_empty()).cloned();
        let names_copies = self.has("KVFS_REPLICAS") || self.has("KVFS_QUORUM_WRITE");
        let redundancy = value("KVFS_REDUNDANCY")
            .or(value("MINIO_STORAGE_CLASS_STANDARD"))
            .or(names_copies.then(|| "copies".into()));
        let first_start = FirstStart {
            volume,
            target: Target {
                disks: disks.disks.clone(),
                data_dir: value("KVFS_DATA_DIR").unwrap_or_default().into(),
                redundancy: redundancy.unwrap_or_default(),
            },
            knows_proxies: self.has("KVFS_TRUSTED_PROXIES"),
            skips,
            has_skips: !skipped.is_empty(),
            only_prepares: arguments.only_prepares,
            rate,
            kept: no_volume.kept.clone(),
            has_begun: Arc::default(),
            has_new_write: Arc::default(),
        };
        Ok((Some(first_start), no_volume))
    }

    fn has_cluster_secret(&self) -> bool {
        self.has("KVFS_CLUSTER_SECRET") || self.has("KVFS_CLUSTER_SECRET_FILE")
    }

    /// Gives a new store MinIO's default key, if nothing says that the user meant another one.
    fn root_key(&mut self, disks: &Disks, has_volume: bool) -> Result<()> {
        let names = ALIASES[..2]
            .iter()
            .flat_map(|(own, others)| std::iter::once(own).chain(*others));
        let names: Vec<_> = names
            .flat_map(|name| [name.to_string(), format!("{name}_FILE")])
            .collect();
        if names.iter().any(|name| self.has(name)) {
            return Ok(());
        }
        // MinIO's image looks for secrets with these names.
        if Path::new(SECRETS).join("access_key").exists() {
            self.set("MINIO_ROOT_USER_FILE", format!("{SECRETS}/access_key"));
            self.set("MINIO_ROOT_PASSWORD_FILE", format!("{SECRETS}/secret_key"));
            return Ok(());
        }
        if let Some(empty) = names.iter().find(|name| self.0.contains_key(*name)) {
            bail!("{empty} is empty; give it a value, or remove it");
        }
        if !disks.is_new || self.has("KVFS_JOIN") {
            return Ok(());
        }

        ensure!(
            !has_volume,
            "set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD: MinIO's volume does not say which key \
             has protected it. If MinIO had none, set both to {DEFAULT_KEY}"
        );
        self.set("KVFS_ROOT_USER", DEFAULT_KEY);
        self.set("KVFS_ROOT_PASSWORD", DEFAULT_KEY);
        Ok(())
    }

    fn listeners(&mut self, arguments: &Arguments) {
        let mut given = |flag: &Option<String>, name, port_name| {
            let (address, port) = (self.take(name), self.take(port_name));
            flag.clone()
                .or(address)
                .or(port.map(|port| format!(":{port}")))
        };
        let address = given(&arguments.address, "MINIO_ADDRESS", "MINIO_API_PORT_NUMBER");
        let console = given(
            &arguments.console_address,
            "MINIO_CONSOLE_ADDRESS",
            "MINIO_CONSOLE_PORT_NUMBER",
        );
        let console = console.or(Path::new(BITNAMI).is_dir().then(|| ":9001".into()));
        if let Some(address) = address {
            self.set("KVFS_ADDR", address);
        }
        if self
            .take("MINIO_BROWSER")
            .is_some_and(|value| !is_on(&value))
        {
            self.fill("KVFS_UI", "false");
        } else if let Some(console) = console {
            self.set("KVFS_UI_ADDR", console);
        }
        // MinIO opens no other port, and another program may want 9002.
        if !self.has("KVFS_JOIN") && !self.has("KVFS_ADVERTISE") {
            self.fill("KVFS_CLUSTER_ADDR", "127.0.0.1:0");
        }

        self.fill("KVFS_UI_PLAIN_HTTP", "true");
        // Many applications send `public-read`, and rely on the policy of the bucket.
        self.fill("KVFS_IGNORE_ACL_HEADERS", "true");
        if !self.has("MINIO_API_CORS_ALLOW_ORIGIN") {
            self.fill("KVFS_CORS_ORIGINS", "*");
        }
    }

    /// MinIO has no ACLs, so its policies do not deny them. Returns a warning for an earlier store.
    fn acl_grants(&mut self, disks: &Disks) -> Option<&'static str> {
        let ignores_headers = self.0.get("KVFS_IGNORE_ACL_HEADERS");
        if self.has("KVFS_ACL_GRANTS") || !ignores_headers.is_some_and(|value| is_on(value)) {
            return None;
        }
        if disks.has_new_defaults() {
            self.set("KVFS_ACL_GRANTS", "false");
            return None;
        }
        Some(
            "unlike in MinIO, a user with s3:* can publish buckets and objects with ACLs; set \
             KVFS_ACL_GRANTS to false to refuse that, or to true to end this warning",
        )
    }

    /// Switches TLS on if there is a certificate. Returns warnings about the other files.
    fn certificates(&mut self, arguments: &Arguments) -> Vec<String> {
        let of_bitnami = self
            .0
            .get("MINIO_SCHEME")
            .is_some_and(|scheme| scheme == "https");
        let home = self.0.get("HOME").cloned().unwrap_or("/root".into());
        let named = arguments.certs_dir.clone().or(self.take("MINIO_CERTS_DIR"));
        let directory = match named {
            Some(named) => PathBuf::from(named),
            None if of_bitnami => "/certs".into(),
            None => Path::new(&home).join(".minio/certs"),
        };
        // A file that this user cannot see must not mean plain HTTP, if the user has named it.
        let has_certificate = directory.join("public.crt").try_exists();
        if has_certificate.unwrap_or(arguments.certs_dir.is_some()) {
            self.fill("KVFS_TLS_DIR", directory.to_string_lossy());
            self.take("MINIO_SCHEME");
        }

        let entries = std::fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .flatten();
        let has_files = |dir: &PathBuf| {
            std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
        };
        // Kubernetes keeps the files of a secret in directories that begin with two dots.
        let inner = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with(".."));
        let warning = |dir: PathBuf| {
            format!(
                "the certificates in {} are ignored: the server has only one, and the authorities \
                 of webhooks come from KVFS_WEBHOOK_CA_FILE",
                dir.display()
            )
        };
        inner
            .map(|entry| entry.path())
            .filter(has_files)
            .map(warning)
            .collect()
    }

    /// Returns the file with the master key, unless a variable has the key.
    fn master_key_file(&mut self) -> Option<PathBuf> {
        let named = self.take("MINIO_KMS_SECRET_KEY_FILE");
        let key = self.0.get("MINIO_KMS_SECRET_KEY");
        if key.is_some_and(|key| !unquoted(text::trimmed(key)).is_empty()) {
            return None;
        }
        let name = named.as_deref().unwrap_or("kms_master_key");
        let mounted = Path::new(SECRETS).join(name);
        if mounted.exists() && !Path::new(name).exists() {
            return Some(mounted);
        }
        (named.is_some() || mounted.exists()).then(|| PathBuf::from(name))
    }

    /// Returns the name and the text of the master key.
    fn encryption(&mut self, file: Option<&Path>) -> Result<Option<(String, String)>> {
        if self
            .take("MINIO_KMS_AUTO_ENCRYPTION")
            .is_some_and(|value| is_on(&value))
        {
            self.fill("KVFS_ENCRYPT_NEW_BUCKETS", "true");
        }
        let value = match (self.take("MINIO_KMS_SECRET_KEY"), file) {
            (Some(value), _) => value,
            (None, Some(file)) => {
                let about = || format!("MINIO_KMS_SECRET_KEY_FILE: reading {}", file.display());
                text::read(file).with_context(about)?
            }
            (None, None) => return Ok(None),
        };
        let is_valid = |(name, key): &(&str, &str)| {
            domain::secret::is_key_name(name)
                && STANDARD.decode(key).is_ok_and(|bytes| bytes.len() == 32)
        };
        let (name, key) = text::trimmed(&value).split_once(':').filter(is_valid).context(
            "MINIO_KMS_SECRET_KEY: expected NAME:KEY, with a key from `openssl rand -base64 32`",
        )?;
        ensure!(
            !self.has("KVFS_MASTER_KEY_FILE"),
            "set either MINIO_KMS_SECRET_KEY or KVFS_MASTER_KEY_FILE"
        );
        Ok(Some((name.into(), key.into())))
    }

    /// Reads `MINIO_NOTIFY_WEBHOOK_SETTING_ID`. The server warns about other settings.
    fn webhooks(&mut self) -> Result<Vec<Webhook>> {
        let mut by_id = BTreeMap::<String, BTreeMap<String, String>>::new();
        for name in Vec::from_iter(self.0.keys().cloned()) {
            let found = webhooks::KEYS.into_iter().find_map(|key| {
                let rest = name
                    .strip_prefix("MINIO_NOTIFY_WEBHOOK_")?
                    .strip_prefix(&key.to_uppercase())?;
                Some((
                    key,
                    rest.strip_prefix('_')
                        .or(rest.is_empty().then_some(webhooks::NO_ID))?,
                ))
            });
            if let Some((key, id)) = found
                && let Some(value) = self.take(&name)
            {
                by_id
                    .entry(id.into())
                    .or_default()
                    .insert(key.into(), value);
            }
        }
        let webhook = |(id, mut settings): (String, BTreeMap<_, _>)| {
            // Among variables, a webhook is off by default.
            settings
                .entry("enable".to_string())
                .or_insert("off".to_string());
            Webhook::new(&id, settings).context("MINIO_NOTIFY_WEBHOOK_…")
        };
        by_id.into_iter().map(webhook).collect()
    }
}

fn unquoted(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or(inside('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the variables after a translation, or the error. `files` exist in the directory.
    fn translated(files: &str, variables: &str) -> String {
        let disk = tempfile::tempdir().unwrap();
        for file in files.split_whitespace().map(|name| disk.path().join(name)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            let format = r#"{"format": "xl-single", "id": "1", "xl": {"sets": [["1"]]}}"#;
            std::fs::write(file, format).unwrap();
        }
        let pairs = variables
            .split_whitespace()
            .map(|pair| pair.split_once('=').unwrap());
        let variables = pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect();
        let words = ["server".into(), disk.path().display().to_string()];
        match translate(&words, variables) {
            Ok(Command::Server(launch)) => launch
                .variables
                .iter()
                .map(|(name, value)| format!("{name}={value} "))
                .collect(),
            Ok(Command::Print(text)) => text,
            Err(error) => format!("error: {error:#}"),
        }
    }

    #[test]
    fn only_a_new_and_empty_store_gets_the_default_key() {
        #[rustfmt::skip]
        let cases = [
            // files                   variables                     has it  error
            ("",                       "",                           true,   ""),
            ("",                       "MINIO_ROOT_PASSWORD=secret", false,  ""),
            ("",                       "MINIO_ACCESS_KEY_FILE=f",    false,  ""),
            ("",                       "KVFS_JOIN=a",                false,  ""),
            ("",                       "MINIO_ROOT_USER=",           false,  "is empty"),
            (".kvfs/server.toml",      "",                           false,  ""),
            ("kvfs.label",             "",                           false,  ""),
            ("server.toml",            "",                           false,  ""),
            (".minio.sys/format.json", "",                           false,  "set MINIO_ROOT_USER"),
        ];
        for (files, variables, has_it, error) in cases {
            let found = translated(files, variables);
            assert_eq!(
                found.contains("KVFS_ROOT_PASSWORD=minioadmin"),
                has_it,
                "{files} {variables}: {found}"
            );
            assert_eq!(found.starts_with("error"), !error.is_empty(), "{found}");
            assert!(found.contains(error), "{found}");
        }
    }

    #[test]
    fn the_cluster_of_bitnami_needs_its_nodes() {
        for (files, mode, is_refused) in [
            ("", "yes", true),
            ("", "\"TRUE\"", true),
            ("", "no", false),
            (".kvfs/server.toml", "yes", false),
        ] {
            let found = translated(files, &format!("MINIO_DISTRIBUTED_MODE_ENABLED={mode}"));
            assert_eq!(found.starts_with("error"), is_refused, "{mode}: {found}");
        }
    }

    #[test]
    fn variables_are_translated_or_left_for_a_warning() {
        #[rustfmt::skip]
        let cases = [
            // variables                              the result has                   and lacks
            ("MINIO_CONFIG_ENV_FILE=config.env",      "KVFS_DISKS",                    "MINIO_"),
            ("MINIO_CONFIG_ENV_FILE=other.env",       "reading other.env",             "KVFS_"),
            ("MINIO_BROWSER=off",                     "KVFS_UI=false",                 "MINIO_"),
            ("MINIO_CONSOLE_ADDRESS=\":9001\"",       "KVFS_UI_ADDR=:9001",            "MINIO_"),
            ("MINIO_KMS_AUTO_ENCRYPTION=on",          "KVFS_ENCRYPT_NEW_BUCKETS=true", "MINIO_"),
            ("MINIO_API_CORS_ALLOW_ORIGIN=http://a",  "ORIGIN=http://a",               "KVFS_CORS"),
            ("KVFS_UI_PLAIN_HTTP=false",              "KVFS_UI_PLAIN_HTTP=false",      "MINIO_"),
            ("MINIO_SCHEME=https",                    "MINIO_SCHEME",                  "KVFS_TLS"),
            ("MINIO_NOTIFY_WEBHOOK_CLIENT_CERT_A=c",  "CLIENT_CERT_A",                 "error"),
            ("MINIO_NOTIFY_WEBHOOK_ENABLE_A=on",      "needs an endpoint",             "KVFS_"),
            ("MINIO_KMS_SECRET_KEY=name:c2hvcnQ=",    "expected NAME:KEY",             "c2hv"),
        ];
        for (variables, has, lacks) in cases {
            let found = translated("", variables);
            assert!(
                found.contains(has) && !found.contains(lacks),
                "{variables}: {found}"
            );
        }
    }

    #[test]
    fn only_new_stores_refuse_acls() {
        for (files, variables, refuses) in [
            ("", "", true),
            (".kvfs/server.toml .kvfs/minio-defaults", "", true),
            (".kvfs/server.toml", "", false),
            ("", "KVFS_ACL_GRANTS=true", false),
            ("", "KVFS_IGNORE_ACL_HEADERS=false", false),
        ] {
            let found = translated(files, variables);
            assert_eq!(found.contains("KVFS_ACL_GRANTS=false"), refuses, "{found}");
        }
    }
}
