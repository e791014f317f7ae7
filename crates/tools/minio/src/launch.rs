//! Turns the arguments and the variables of `minio server` into the settings of `kvfs server`.
//!
//! Each variable that is translated is removed, so that the server can warn about all that remain.
//! MinIO's defaults only fill what the user has not set.

mod arguments;
mod disks;
mod distributed;
mod drive_list;
mod encryption;
mod ranges;
mod redundancy;
mod root_key;
mod side_by_side;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bootstrap::text;
use domain::redundancy::StoreRedundancy;
use domain::tolerance::Tolerance;
use iam::oidc::declared_logins::Login;

use self::arguments::Arguments;
pub use self::disks::{BITNAMI, MINIO_DISKS, ON_DISK, ON_DRIVE};
use self::disks::{Disks, MAX_DISKS};
pub use self::distributed::Cluster;
use self::drive_list::{DriveList, Sources};
pub use self::ranges::expand;
use self::side_by_side::Installation;
use crate::blocker::Skips;
use crate::compatibility::{Compatibility, DEFAULT_KEY, InPlace};
use crate::first_start::{DEFAULT_RATE, FirstStart, KEEP, NoVolume, RATE, SKIP, Target};
use crate::folders::Folders;
use crate::notify::{BrokerVariables, Declared, NO_ID, WEBHOOK};
use crate::openid;
use crate::variables::{self as table, is_on, surprise_in, unquoted};
use crate::volume::{SYSTEM, Volume};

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
    /// Print this text, and exit.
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
    /// Whether this is `--prepare`. MinIO then still has the ports, so the server may listen only
    /// on loopback.
    pub only_prepares: bool,
    /// The directory `.minio.sys` of a drive. Its owner is the user that MinIO runs as.
    pub minio_files: Option<PathBuf>,
    /// The directory of kvfs on each drive.
    pub own_directories: Vec<PathBuf>,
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
    /// Problems for the log and for `kvfs status`.
    pub warnings: Vec<String>,
    /// The servers of a distributed command line.
    pub cluster: Option<Cluster>,
    /// The redundancy that a new store records, if MinIO's parity decides it.
    pub first_redundancy: Option<StoreRedundancy>,
    /// The losses that MinIO would survive, unless the user has chosen another redundancy.
    pub tolerance_of_minio: Option<Tolerance>,
    /// The extension for the server.
    pub extension: Arc<Compatibility>,
}

/// Returns the line for standard error when the server is ready. Programs wait for it.
pub fn ready_line(url: &str) -> String {
    format!("API: {url}")
}

/// Returns whether a variable only comes from MinIO's image, and names a file that does not exist.
pub fn is_unused_default(name: &str, file: &str) -> bool {
    let is_missing = |path: &Path| matches!(path.try_exists(), Ok(false));
    DEFAULT_FILES.contains(&(name, file))
        && is_missing(Path::new(file))
        && is_missing(&Path::new(SECRETS).join(file))
}

/// Returns the directories that these variables and their file name as drives, for a command in the
/// server's container. Only the server reports mistakes in the settings.
pub fn drives_in(variables: BTreeMap<String, String>) -> Vec<PathBuf> {
    let mut variables = Variables(variables);
    variables.read_file(&mut Vec::new()).ok();
    let list = Sources::take(&mut variables, &[]).choose(&mut Vec::new());
    list.iter().flat_map(DriveList::directories).collect()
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
    let variables_file = variables.read_file(&mut warnings);
    for warning in &warnings {
        // Print the warning directly. Logging has not begun, and a malformed line may keep the
        // server from ever starting.
        eprintln!("warning: {warning}");
    }
    let variables_file = variables_file?;

    let mut list = Sources::take(&mut variables, &arguments.directories).choose(&mut warnings)?;
    let cluster = Cluster::read(&mut variables, &mut list, &mut arguments, &mut warnings)?;
    warnings.extend(variables.certificates(&arguments));
    let master_key_file = variables.master_key_file();
    let (named_key, master_key) = variables.encryption(master_key_file.as_deref())?.unzip();
    let mut blockers = table::take_blockers(&mut variables.0, arguments.only_checks);
    let logins = variables.logins(&mut blockers);
    let parity = redundancy::parity(&variables, &list, cluster.is_some())?;
    let installation = Installation {
        cluster: cluster.as_ref(),
        list: &list,
        arguments: &arguments,
        variables: &variables,
        blockers: &blockers,
        parity,
    };
    let steps_if_full = installation.check_drives()?;

    let disks = variables.disks(&arguments.directories, &mut warnings)?;
    warnings.extend(check_blockers(&disks, blockers)?);
    warnings.extend(variables.check_tls(&list, &disks)?);
    let (first_start, no_volume) = variables.first_start(&disks, &arguments)?;
    if arguments.only_prepares {
        let is_alone = cluster.is_none() && !variables.has("KVFS_JOIN");
        check_prepare(first_start.is_some(), is_alone)?;
    }
    let has_store = !disks.is_new;
    let origin = variables.key_origin(has_store, cluster.is_some(), first_start.is_some());
    if let Some(cluster) = &cluster {
        cluster.fill(&mut variables);
    }
    variables.listeners(&arguments);
    variables.root_key(origin)?;
    let old_defaults = variables.old_defaults(&disks);
    let in_place = InPlace {
        first_start,
        no_volume,
        folders: Folders::new(disks.named.clone()),
        named_key,
        webhooks: variables.webhooks()?,
        brokers: BrokerVariables::read(|prefix, keys| variables.take_by_id(prefix, keys)),
        logins,
        discoveries: openid::Discoveries::default(),
        has_public_metrics: variables.take("MINIO_PROMETHEUS_AUTH_TYPE").as_deref()
            == Some("public"),
        old_defaults,
        is_distributed: cluster.is_some(),
    };

    if arguments.only_checks {
        let first_start = in_place
            .first_start
            .context("--check: these directories have no files of MinIO")?;
        return first_start.check(&steps_if_full).map(Command::Print);
    }
    warnings.extend(disks.warnings());
    disks.create()?;
    if cluster.is_some() {
        Cluster::mark(&disks)?;
    }
    drive_list::mark(&disks)?;
    let of_minio = disks.named.iter().find(|drive| Volume::is_in(drive));
    Ok(Command::Server(Box::new(Launch {
        variables: variables.0,
        is_json: arguments.is_json,
        only_prepares: arguments.only_prepares,
        minio_files: of_minio.map(|drive| drive.join(SYSTEM)),
        own_directories: Vec::from_iter(disks.named.iter().map(|drive| drive.join(ON_DISK))),
        // MinIO logs no requests, so its setups do not limit the size of Docker's log. Leave out
        // the access log, which would fill the disk.
        log_filter: disks.has_new_defaults().then_some("info,access=warn"),
        master_key,
        master_key_file,
        variables_file,
        default_root_key: DEFAULT_KEY,
        warnings,
        cluster,
        // A copy of MinIO's drives takes the parity from the objects there.
        first_redundancy: parity
            .filter(|_| in_place.first_start.is_none())
            .map(|parity| parity.setting),
        tolerance_of_minio: parity.map(|parity| parity.of_minio),
        extension: Arc::new(Compatibility::new(Some(in_place))),
    })))
}

/// Fails unless `--prepare` has drives of MinIO to copy, on a single server.
fn check_prepare(has_volume: bool, is_alone: bool) -> Result<()> {
    ensure!(
        has_volume,
        "--prepare: these directories have no files of MinIO"
    );
    ensure!(
        is_alone,
        "--prepare works for one server; let others join after the move"
    );
    Ok(())
}

/// Fails the first start of a new store if there are `blockers`: settings that kvfs cannot honour.
/// An existing store must keep starting after an upgrade, so its blockers are returned as warnings.
fn check_blockers(disks: &Disks, blockers: Vec<String>) -> Result<Vec<String>> {
    ensure!(
        !disks.is_new || blockers.is_empty(),
        "a new store does not start with these settings. Correct or remove them:\n  {}",
        blockers.join("\n  ")
    );
    Ok(blockers)
}

struct Variables(BTreeMap<String, String>);

impl Variables {
    fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| !value.is_empty())
    }

    /// Returns the value of a variable, unless that is empty.
    fn peek(&self, name: &str) -> Option<String> {
        // `docker run --env-file` keeps the quotes that MinIO's files have.
        let value = unquoted(text::trimmed(self.0.get(name)?));
        (!value.is_empty()).then(|| value.to_string())
    }

    /// Removes a variable, and returns its value unless that is empty.
    fn take(&mut self, name: &str) -> Option<String> {
        let value = self.peek(name);
        self.0.remove(name);
        value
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
        self.0.retain(|name, file| !is_unused_default(name, file));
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
                warnings.push(format!("{path}, line {number}: as in MinIO, {surprise}"));
            }
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = line
                .split_once('=')
                .with_context(|| format!("{path}, line {number}: expected NAME=VALUE"))?;
            let name = name.strip_prefix("export").unwrap_or(name).trim();
            // The id of a target or a login, which ends a name, can have dots and dashes.
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
            if name.is_empty() || !name.bytes().all(is_allowed) {
                warnings.push(format!(
                    "{path}, line {number}: the text before = is not the name of a variable. Write \
                     the line as NAME=VALUE, or as export NAME=VALUE"
                ));
            }
            self.set(name, unquoted(value.trim()));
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

    fn disks(&mut self, drives: &[String], warnings: &mut Vec<String>) -> Result<Disks> {
        let mut disks = Disks::find(drives)?;
        ensure!(
            !disks.is_new || drives.len() <= MAX_DISKS,
            "this server has {} drives, but kvfs supports at most {MAX_DISKS} for each server",
            drives.len()
        );
        let accepts_any_disk = ["MINIO_CI_CD", "KVFS_ALLOW_SHARED_DISK"]
            .iter()
            .any(|name| self.peek(name).is_some_and(|value| is_on(&value)));

        let shown = |path: &PathBuf| path.to_string_lossy().into_owned();
        self.set(
            "KVFS_DISKS",
            Vec::from_iter(disks.disks.iter().map(shown)).join(","),
        );
        if let Some(named) = self.peek("KVFS_DATA_DIR") {
            disks.is_new &= !Path::new(&named).join("server.toml").exists();
        }
        if !self.has("KVFS_DATA_DIR") {
            disks.check_one_data_dir()?;
        }
        if let Some(data_dir) = &disks.data_dir {
            self.fill("KVFS_DATA_DIR", shown(data_dir));
        }
        if disks.named.len() > 1 {
            // Allow disks that share a file system. `kvfs status` still names such disks.
            self.fill("KVFS_ALLOW_SHARED_DISK", "true");
        }
        if !accepts_any_disk {
            warnings.extend(disks.check_mounts()?);
        }
        Ok(disks)
    }

    /// Returns warnings about the defaults that a store from an earlier image keeps.
    fn old_defaults(&mut self, disks: &Disks) -> Vec<&'static str> {
        let mut warnings = Vec::from_iter(self.acl_grants(disks));
        if !disks.has_new_defaults() && !self.has("KVFS_LOG") {
            warnings.push(
                "each request is logged, and Docker's log has no limit by default; set KVFS_LOG to \
                 info,access=warn to end that, or to info to end this warning",
            );
        }
        warnings
    }

    /// Returns the import of MinIO's data, if its files are on the drives. Call [`Self::disks`]
    /// first.
    fn first_start(
        &mut self,
        disks: &Disks,
        arguments: &Arguments,
    ) -> Result<(Option<FirstStart>, NoVolume)> {
        let skipped = self.take(SKIP).unwrap_or_default();
        // While MinIO runs, a key that it is changing looks damaged. So `--prepare` skips damaged
        // keys.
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
            // Defer the error for an existing store, because only its metadata says whether it
            // still needs MinIO's files.
            Err(error) if !(disks.is_new || arguments.only_checks || arguments.only_prepares) => {
                no_volume.problem = Some(format!("{error:#}"));
                return Ok((None, no_volume));
            }
            opened => opened?,
        };

        let value = |name: &str| self.peek(name);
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

    /// Switches ACL grants off in a new store, and returns a warning for an older store. MinIO has
    /// no ACLs, so policies that were written for it do not deny them.
    fn acl_grants(&mut self, disks: &Disks) -> Option<&'static str> {
        let ignores_headers = self.peek("KVFS_IGNORE_ACL_HEADERS");
        if self.has("KVFS_ACL_GRANTS") || !ignores_headers.is_some_and(|value| is_on(&value)) {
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

    /// Removes the variables `PREFIX_KEY` and `PREFIX_KEY_ID`. Returns their values by id and key.
    fn take_by_id(
        &mut self,
        prefix: &str,
        keys: &[&str],
    ) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut by_id = BTreeMap::<String, BTreeMap<String, String>>::new();
        for name in Vec::from_iter(self.0.keys().cloned()) {
            let matches = keys.iter().copied().filter_map(|key| {
                let rest = name
                    .strip_prefix(prefix)?
                    .strip_prefix(&key.to_uppercase())?;
                Some((
                    key,
                    rest.strip_prefix('_')
                        .or(rest.is_empty().then_some(NO_ID))?,
                ))
            });
            // Take the longest key, so that `SASL_USERNAME` is not `SASL` with the id `USERNAME`.
            if let Some((key, id)) = matches.max_by_key(|(key, _)| key.len())
                && let Some(value) = self.take(&name)
            {
                by_id
                    .entry(id.into())
                    .or_default()
                    .insert(key.into(), value);
            }
        }
        by_id
    }

    /// Reads the variables for OpenID, and adds a message to `blockers` for each mistake in them.
    fn logins(&mut self, blockers: &mut Vec<String>) -> Vec<Login> {
        let mut logins: Vec<Login> = Vec::new();
        for (id, settings) in self.take_by_id(openid::PREFIX, &openid::KEYS) {
            match openid::login(&id, settings) {
                Ok(Some(login))
                    if logins
                        .iter()
                        .any(|other| other.role.eq_ignore_ascii_case(&login.role)) =>
                {
                    blockers.push(format!(
                        "two logins in {}… would share the role {}. Give each its own client id",
                        openid::PREFIX,
                        login.role
                    ));
                }
                // The console uses the first login of a provider.
                Ok(Some(login)) if id == NO_ID => logins.insert(0, login),
                Ok(login) => logins.extend(login),
                Err(error) => blockers.push(error.to_string()),
            }
        }
        logins
    }

    /// Reads `MINIO_NOTIFY_WEBHOOK_SETTING_ID`. The server warns about other settings.
    fn webhooks(&mut self) -> Result<Vec<Declared>> {
        let by_id = self.take_by_id("MINIO_NOTIFY_WEBHOOK_", &WEBHOOK.keys());
        let webhook = |(id, mut settings): (String, BTreeMap<_, _>)| {
            // A webhook that is defined by variables is off by default.
            settings
                .entry("enable".to_string())
                .or_insert("off".to_string());
            Declared::new(&WEBHOOK, &id, settings).context("MINIO_NOTIFY_WEBHOOK_…")
        };
        by_id.into_iter().map(webhook).collect()
    }
}
