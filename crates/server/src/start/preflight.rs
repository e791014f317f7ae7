//! Compares the settings of a start with the data directory, the disks and the cluster.
//!
//! This module writes nothing. It refuses a start only if a new directory is in an unsafe place, if
//! the secret, the name or the cluster provably conflicts, or if a running server is too old. A
//! missing disk or an unreachable server proves no conflict. A secret that decrypts the stored keys
//! is always accepted.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use admin_api::endpoints::responses::Mount;
use bootstrap::Secret;
use consensus::Identity;
use membership::disks::{DiskLabels, Inspections};
use membership::gossip::{Gossiper, Responses};
use membership::secret::fingerprint;
use membership::secret_form::{self, Evidence, FormChoice, Unproven};
use membership::{Profile, old_servers};

use tokio::time::Instant;

use crate::config::{ClusterConfig, Config};
use crate::data_dir::DataDir;
use crate::disks::{drives, minio_drives};
use crate::identity::keys::{Given, Keys, MissingSecret, Origin};
use crate::identity::server_file::{ServerFile, node_directory};
use crate::identity::{disk_labels, inspection};
use crate::peers::links::{self, Links};
use crate::peers::network::second_store;
use crate::process::environment::Platform;

/// Time within which an existing cluster contacts a machine that has replaced one of its servers.
const CONTACTED_WITHIN: Duration = Duration::from_secs(4);

/// The results of the checks, for a server that may start.
pub struct Checked {
    pub server_file: ServerFile,
    /// The identifying files of each formatted disk, by slot (the disk's number within the server).
    pub disk_labels: BTreeMap<u32, DiskLabels>,
    pub mounts: Vec<Mount>,
    /// What was found at the path of each disk, and at the data directory if that is a disk too.
    pub found: Inspections,
    /// The disks that are whole file systems of their own. Empty unless they are MinIO's drives.
    pub dedicated_disks: Vec<PathBuf>,
    pub profile: Profile,
    pub keys: Keys,
    /// Whether this server's own files prove that it has the store's cluster secret.
    pub is_proven: bool,
    /// An empty server creates no cluster before this moment.
    pub creates_from: Instant,
    /// Problems for the status that do not stop the start.
    pub warnings: Vec<String>,
}

/// Runs all checks. Fails if the settings conflict with the data directory, the disks or the
/// cluster.
pub async fn check(
    platform: &Platform,
    config: &Config,
    data_dir: &DataDir,
    settings: &ClusterConfig,
) -> Result<Checked> {
    let mut server_file = ServerFile::read(data_dir)?;
    let (mut found, dedicated_disks) =
        inspect_disks(platform, config, data_dir, settings, &server_file).await;
    let warnings = minio_drives::check(platform, data_dir, &config.disks, &server_file, &found)?;
    let mounts = server_file.assign_slots(data_dir, &config.disks, &found, settings)?;
    server_file.name_itself(settings, &platform.host_name)?;
    data_dir.refuse_first_format()?;
    ensure!(
        !data_dir.disk.exists(&data_dir.ports_file()),
        "{} was made by `kvfs up --processes`; move its buckets with `kvfs import`",
        data_dir.path.display()
    );
    let disk_labels = labels_by_slot(data_dir, &server_file, &found);
    if server_file.used().any(|disk| disk.path.is_none()) {
        let of_data_dir = inspection::of_data_dir(platform, data_dir).await;
        found.insert(data_dir.path.clone(), of_data_dir);
    }
    let profile = profile(platform, data_dir, &server_file, &disk_labels)?;
    // Without this check, the server would generate a secret, or get that of a running cluster.
    let is_empty = !profile.has_cluster && profile.member.is_none();
    ensure!(
        !(settings.awaits_restore && is_empty && config.secrets.cluster.is_none()),
        "KVFS_AWAIT_RESTORE needs KVFS_CLUSTER_SECRET: set it to your saved copy of the secret of \
         the store that you restore"
    );
    let on_disks = disk_labels.values().find_map(DiskLabels::valid_secret);
    let given = Given::read(
        data_dir,
        settings,
        &config.secrets,
        on_disks,
        &*platform.entropy,
    )?;
    let given = given.ok_or_else(|| MissingSecret {
        has_data: profile.has_cluster,
        fingerprints: disk_labels
            .values()
            .filter_map(|labels| labels.fingerprint.clone())
            .collect(),
    })?;

    // A secret from the settings may belong to an existing cluster, and this machine may replace
    // that cluster's first server, which has no `--join`. Give that cluster time to make contact
    // before creating a new cluster.
    let wait = if given.origin == Origin::Settings {
        CONTACTED_WITHIN
    } else {
        Duration::ZERO
    };
    let mut creates_from = Instant::now() + wait;
    let mut more = BTreeSet::from_iter(server_file.other_cluster.clone());
    if !profile.has_cluster && settings.join.is_empty() && given.forms.len() > 1 {
        more.extend(first_caller(platform, &settings.cluster_addr).await);
    }

    let start = Start {
        platform,
        data_dir,
        settings,
        server_file: &server_file,
        disk_labels: &disk_labels,
        profile: &profile,
        given: &given,
        more,
    };
    let (form, is_proven) = start.choose_form().await?;
    if profile.cluster.is_some() {
        let (gossiper, responses) = start.exchange(&form).await?;
        if let Some((_, problem)) = second_store(&gossiper, settings, &responses) {
            bail!("{problem}. Nothing was changed");
        }
    }
    if !start.more.is_empty() {
        creates_from = Instant::now() + wait;
    }
    let is_change = start.has_old_secret(given.old.iter().filter(|old| **old != form));
    server_file.is_changing_secret |= is_change;
    Ok(Checked {
        keys: Keys::new(given, form, &config.secrets),
        mounts,
        found,
        dedicated_disks,
        server_file,
        disk_labels,
        profile,
        is_proven,
        creates_from,
        warnings,
    })
}

/// Inspects the disks of the settings and of `server_file`. Also returns those that are known to be
/// whole file systems.
async fn inspect_disks(
    platform: &Platform,
    config: &Config,
    data_dir: &DataDir,
    settings: &ClusterConfig,
    server_file: &ServerFile,
) -> (Inspections, Vec<PathBuf>) {
    // Find the drives that are whole file systems before inspecting any disk. If a drive is mounted
    // during the later checks, the running server then sees it as newly mounted, and restarts to
    // read it.
    let mut dedicated_disks = Vec::new();
    if settings.refills_drives {
        dedicated_disks = drives::dedicated(platform, config).await;
    }
    let known = server_file
        .disks
        .iter()
        .filter_map(|disk| disk.path.as_ref());
    let given = config.disks.iter().filter(|path| **path != data_dir.path);
    let paths = known.chain(given).cloned().collect();
    let mut found = inspection::all(platform, data_dir, paths).await;
    // Without MinIO's settings, the drives only matter for a directory whose record is lost.
    let lacks_record = server_file.name.is_empty() || !server_file.unmounted.is_empty();
    let labelled = found.values().filter(|disk| disk.label.is_some()).count();
    if !settings.refills_drives && lacks_record && (1..found.len()).contains(&labelled) {
        dedicated_disks = drives::dedicated(platform, config).await;
    }
    for (path, disk) in &mut found {
        disk.is_dedicated = dedicated_disks.contains(path);
    }
    (found, dedicated_disks)
}

/// Returns the labels of each disk that is in use and has any.
fn labels_by_slot(
    data_dir: &DataDir,
    server_file: &ServerFile,
    found: &Inspections,
) -> BTreeMap<u32, DiskLabels> {
    let mut disk_labels = BTreeMap::new();
    for disk in server_file.used() {
        let of_disk = match &disk.path {
            Some(path) => found[path].disk_labels.clone(),
            // Ignore an error here, because the data node reports it when it opens the directory.
            None => {
                disk_labels::read(data_dir, &node_directory(disk, data_dir)).unwrap_or_default()
            }
        };
        disk_labels.extend(of_disk.map(|of_disk| (disk.slot, of_disk)));
    }
    disk_labels
}

/// Describes the server. Fails if its data directory and its disks belong to different clusters.
fn profile(
    platform: &Platform,
    data_dir: &DataDir,
    server_file: &ServerFile,
    disk_labels: &BTreeMap<u32, DiskLabels>,
) -> Result<Profile> {
    let identity = Identity::read(&*data_dir.disk, &data_dir.meta())?;
    let of_metadata = identity
        .as_ref()
        .map(|identity| format!("{:032x}", identity.key.cluster));
    let of_data_dir = of_metadata
        .or(server_file.cluster.clone())
        .map(|cluster| (cluster, data_dir.path.clone()));
    let of_disks = server_file.used().filter_map(|disk| {
        Some((
            disk_labels.get(&disk.slot)?.cluster(),
            node_directory(disk, data_dir),
        ))
    });
    let mut all = of_data_dir.into_iter().chain(of_disks);
    let first = all.next();
    if let Some((cluster, path)) = &first
        && let Some((other, other_path)) = all.find(|(id, _)| id != cluster)
    {
        bail!(
            "{} belongs to the cluster {cluster}, and {} to {other}: mount the disks and the data \
            directory of one store. Nothing was changed",
            path.display(),
            other_path.display()
        );
    }
    Ok(Profile {
        name: server_file.name.clone(),
        run: platform.entropy.u64(),
        member: identity.map(|identity| identity.node),
        cluster: first.map(|(cluster, _)| cluster),
        has_cluster: !disk_labels.is_empty()
            || server_file.disks.iter().any(|disk| disk.is_registered),
    })
}

/// Waits briefly for an incoming connection, and returns the caller's IP address with this server's
/// cluster port, which the caller probably uses too. No TLS handshake takes place. The caller's
/// cluster may use the secret without key stretching, and a certificate derived from that form
/// would let an unknown caller test guesses of the secret cheaply.
async fn first_caller(platform: &Platform, address: &str) -> Option<String> {
    // The real listener reports why the address cannot be used.
    let listener = platform.listeners.bind(address).await.ok()?;
    let caller = tokio::time::timeout(CONTACTED_WITHIN, listener.first_client())
        .await
        .ok()??;
    Some(SocketAddr::new(caller.ip().to_canonical(), links::port_of(address)).to_string())
}

struct Start<'a> {
    platform: &'a Platform,
    data_dir: &'a DataDir,
    settings: &'a ClusterConfig,
    server_file: &'a ServerFile,
    disk_labels: &'a BTreeMap<u32, DiskLabels>,
    profile: &'a Profile,
    given: &'a Given,
    /// Further addresses to contact.
    more: BTreeSet<String>,
}

impl Start<'_> {
    /// Returns the form of the cluster secret that the store uses, either plain or key-stretched,
    /// and whether local files prove that choice.
    async fn choose_form(&self) -> Result<(Secret, bool)> {
        let Given {
            forms,
            old,
            text: plain,
            ..
        } = self.given;
        // Try the recorded fingerprint first, so that a normal start need not open the tables.
        let recorded = &self.server_file.secret_fingerprint;
        if let Some(form) = forms
            .iter()
            .find(|form| Some(fingerprint(form)) == *recorded)
        {
            return Ok((form.clone(), true));
        }
        let evidence = self.evidence();
        if let Some(form) = forms.iter().find(|form| evidence.accepts(form)) {
            return Ok((form.clone(), true));
        }

        // Local files do not identify the form, so ask the other servers. This server may be new,
        // or may have been off while the secret was changed.
        let mut has_plain_peer = false;
        for form in forms {
            let (_, responses) = self.exchange(form).await?;
            if secret_form::has_proof(&responses) {
                return Ok((form.clone(), false));
            }
            has_plain_peer = form == plain && responses.values().any(Result::is_ok);
        }

        let is_change = self.has_old_secret(old.iter());
        let newest = self
            .disk_labels
            .values()
            .filter_map(|labels| labels.backup.as_ref())
            .max_by_key(|backup| backup.position());
        let choice = secret_form::without_proof(Unproven {
            evidence: &evidence,
            is_change,
            is_new_secret: self.given.origin == Origin::New,
            has_encrypted_backup: newest.is_some_and(|backup| backup.encrypted),
            has_cluster: self.profile.has_cluster,
            can_peers_stretch: self.server_file.can_stretch || self.server_file.servers.is_empty(),
            has_plain_peer,
        });
        match choice {
            FormChoice::Newest => Ok((forms[0].clone(), false)),
            FormChoice::Plain => Ok((plain.clone(), false)),
            FormChoice::WrongSecret => bail!(self.other_secret()),
            FormChoice::MissingDataDirectory => bail!(
                "the disks belong to a store whose data directory is not {}. Mount the data \
                 directory of that store. If it is lost, set KVFS_CLUSTER_SECRET to the secret of \
                 the store, start again, and run `kvfs cluster recover`. Nothing was changed",
                self.data_dir.path.display()
            ),
        }
    }

    /// Returns whether the files of this server still depend on one of the `old` secrets.
    fn has_old_secret<'a>(&self, mut old: impl Iterator<Item = &'a Secret>) -> bool {
        // A start without an old secret need not open the tables.
        let evidence = LazyCell::new(|| self.evidence());
        let recorded = &self.server_file.secret_fingerprint;
        old.any(|secret| Some(fingerprint(secret)) == *recorded || evidence.accepts(secret))
    }

    /// Returns the strongest local evidence of which secret the store uses.
    fn evidence(&self) -> Evidence {
        // Unreadable tables are no evidence. The coordinator reports the error later.
        let keys = consensus::peek(
            &self.data_dir.meta(),
            &*self.data_dir.disk,
            meta::query::url_keys,
        );
        let generated = self.given.stored.as_ref().filter(|_| keys.is_ok());
        let recorded = self
            .server_file
            .secret_fingerprint
            .clone()
            .or(generated.map(fingerprint));
        let keys: Vec<_> = keys
            .into_iter()
            .flatten()
            .map(|(_, row)| row.secret)
            .collect();
        let on_disks: Vec<_> = self
            .disk_labels
            .values()
            .filter_map(|labels| labels.fingerprint.clone())
            .collect();
        Evidence::strongest(keys, recorded, on_disks)
    }

    /// Gossips once with the known servers. TLS reveals the certificate that is derived from `form`
    /// only to a peer that has the same form of the secret. Fails if one of them is too old to
    /// work with this server.
    async fn exchange(&self, form: &Secret) -> Result<(Gossiper, Responses)> {
        let address = &self.settings.cluster_addr;
        let mut gossiper = Links::new(
            self.platform,
            self.settings,
            self.server_file,
            self.profile,
            form,
            address,
        )?
        .gossiper;
        gossiper.join.extend(self.more.iter().cloned());
        let responses = gossiper.round().await;
        if let Some(problem) = old_servers::refusal(&responses, || self.recorded_level()) {
            bail!("{problem}. Nothing was changed");
        }
        Ok((gossiper, responses))
    }

    /// Returns the level that this server's metadata has recorded. Returns `None` if the metadata
    /// is missing or unreadable.
    fn recorded_level(&self) -> Option<u32> {
        let data_dir = self.data_dir;
        consensus::peek_newest(&data_dir.meta(), &data_dir.disk, |tables| {
            meta::query::level(tables)
        })
        .ok()
    }

    fn other_secret(&self) -> String {
        let file = self.data_dir.secrets().join("cluster");
        let problem = match (self.given.origin, &self.given.stored) {
            (Origin::Settings, None) => {
                "KVFS_CLUSTER_SECRET is not the secret of this store".into()
            }
            (Origin::Settings, Some(_)) => format!(
                "KVFS_CLUSTER_SECRET is not the secret of this store, which is in {}",
                file.display()
            ),
            _ => {
                "this store has a different secret from its data directory: set KVFS_CLUSTER_SECRET"
                    .into()
            }
        };
        format!(
            "{problem}. To change the secret, put the current one into KVFS_OLD_CLUSTER_SECRET. To \
            join another cluster, use an empty data directory and empty disks. Nothing was changed"
        )
    }
}
