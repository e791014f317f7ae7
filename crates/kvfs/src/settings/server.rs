//! The settings of `kvfs server`, also under the names that MinIO gives them.

use std::path::{Path, PathBuf};

use admin_api::keys::NewAccessKey;
use bootstrap::settings::Sources;
use bootstrap::{RealDisk, durations, text};
use domain::member::is_server_name;
use domain::policy::Redundancy;
use domain::redundancy::StoreRedundancy;
use domain::registry::NodeLabels;
use iam::ADMIN;
use minio::variables::ALIASES;
use platform::Disk;
use s3_wire::address::problem_with_name;
use server::config::{ClusterConfig, GatewayConfig, Secrets};
use server::data_dir::DataDir;
use server::{Config, Peers};

use super::gateway::gateway;
use super::parts::{self, OLD_SECRET, list};
use super::places::{self, Places};
use super::role_reader::RoleReader;
use super::start_check::{Content, Inputs};
use super::tls::{TlsFiles, files_in};
use super::{Read, Settings, declared, election, memory};

const ROOT_PASSWORD: &str = "KVFS_ROOT_PASSWORD";

/// Settings whose value can be in the file that `…_FILE` names.
#[rustfmt::skip]
const IN_FILES: [&str; 10] = [
    "KVFS_ROOT_USER", ROOT_PASSWORD, "KVFS_CLUSTER_SECRET", OLD_SECRET, "KVFS_ADMIN_TOKEN",
    "KVFS_METRICS_TOKEN", "MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD", "MINIO_ACCESS_KEY",
    "MINIO_SECRET_KEY",
];

/// Reads the settings, and finds the directories. Writes nothing.
pub fn read(sources: Sources) -> Read {
    let is_file_only =
        !sources.flags.contains_key("KVFS_DATA_DIR") && (sources.env)("KVFS_DATA_DIR").is_none();
    let mut reader = RoleReader::new(declared::SERVER, sources);
    let mut inputs = Inputs::default();
    read_files(&mut reader, &mut inputs);
    let mut notices = Vec::new();
    let has_own_redundancy = reader.given("REDUNDANCY").is_some();
    let names = read_aliases(&mut reader, &mut notices);
    notices.extend(move_cluster_port(&mut reader));
    let places = places::read(&mut reader, is_file_only);
    let mut warnings = Vec::from_iter(parts::rate_warning(&mut reader));
    if !has_own_redundancy && reader.given("REDUNDANCY").is_some() && places.has_store() {
        warnings.extend(ignore_invalid_storage_class(&mut reader));
    }
    let memory = memory::divide(&mut reader, places.disks.len());
    let mut settings = read_all(&mut reader, names, places);
    settings.config.nodes.background_memory = memory.background;
    if let Some(objects) = &mut settings.config.objects {
        objects.cache_limit_bytes = memory.cache_limit_bytes;
    }
    if let Some(gateway) = &mut settings.config.gateway {
        gateway.compression = super::compression::read(&mut reader, &mut notices);
    }
    if let Some(vault) = super::vault::read(&mut reader) {
        inputs.add_vault(vault.clone());
        settings.config.secrets.key_service = Some(vault);
    }
    add_key_files(&mut reader, &settings.config, &mut inputs);
    settings.inputs = inputs;

    settings.config.notices.extend(notices);
    settings.config.warnings.extend(warnings);
    settings.config.warnings.extend(public_secrets(&mut reader));
    let given = super::given::collect(&reader, &settings.config);
    if let Peers::Gossip(cluster) = &mut settings.config.peers {
        cluster.given = Some(given);
    }
    parts::finish(reader, settings)
}

fn read_all(reader: &mut RoleReader, root_names: [&str; 2], places: Places) -> Settings {
    let tls = reader.path("TLS_DIR").and_then(|directory| {
        files_in(&directory)
            .inspect_err(|expected| {
                reader.problem("TLS_DIR", &directory.to_string_lossy(), expected)
            })
            .ok()
    });
    let root = root_key(reader, root_names);
    let objects = parts::objects(reader);
    let (keep, first_redundancy) = redundancy(reader, objects.copies);
    let objects = objects::Settings {
        begins_small: true,
        keep,
        ..objects
    };
    let mut coordinator = parts::coordinator(reader, &DataDir::real(&places.data_dir).meta());
    coordinator.loops.copies = objects.copies;
    coordinator.loops.log_replicas = Some(reader.switch("LOG_TAILS"));
    coordinator.group.timers = election::timers(reader, true);
    fit_reserve(&mut coordinator.loops, &places.data_dir);
    let check_every = reader.optional("DISK_CHECK_INTERVAL", "a time from 1s to 24h", |text| {
        durations::parse(text)
            .ok()
            .filter(|interval| (1..=86_400).contains(&interval.as_secs()))
    });
    let check_every = check_every.unwrap_or_default();
    coordinator.loops.idle_regression_counter_every = check_every;

    let addr = parts::listener(reader, "ADDR");
    let hosts = hosts_of(&addr);
    let has_websites = !reader.text("WEBSITE_ADDR").is_empty();
    let website_domain = reader.optional(
        "WEBSITE_DOMAIN",
        "one name such as sites.example.org",
        super::gateway::domain_of,
    );
    if let Some(domain) = website_domain.as_ref().filter(|_| !has_websites) {
        reader.problem("WEBSITE_DOMAIN", domain, "KVFS_WEBSITE_ADDR as well");
    }
    let config = Config {
        addr,
        ignored: Vec::new(),
        data_dir: places.data_dir,
        disks: places.disks,
        nodes: dn::Options {
            write_budget_bytes: objects.budget_bytes as u64,
            read_budget_bytes: objects.budget_bytes as u64,
            check_every,
            ..parts::nodes(reader)
        },
        gateway: Some(GatewayConfig {
            root_key: root.as_ref().map(|key| key.id.clone()),
            default_history: reader.optional("DEFAULT_HISTORY", "off, or 1s to 36500d", history_of),
            hosts,
            website_addr: has_websites.then(|| parts::listener(reader, "WEBSITE_ADDR")),
            website_domain,
            ..gateway(reader, tls.is_some())
        }),
        peers: Peers::Gossip(Box::new(cluster(reader, root, first_redundancy))),
        secrets: Secrets {
            cluster: reader.reader.secret("KVFS_CLUSTER_SECRET"),
            old: reader.reader.secret(OLD_SECRET),
            admin_token: reader.reader.secret("KVFS_ADMIN_TOKEN"),
            ..Secrets::default()
        },
        metrics: parts::metrics_access(reader),
        notices: places.notices,
        warnings: Vec::from_iter(
            objects
                .keys
                .as_ref()
                .and_then(|keys| keys.master_keys.flaw())
                .map(admin_api::advice::weak_master_key),
        ),
        coordinator: Some(coordinator),
        objects: Some(objects),
    };
    Settings {
        config,
        tls: TlsFiles {
            server: tls,
            ..TlsFiles::default()
        },
        ready_file: reader.path("READY_FILE"),
        drops_root: reader.switch("DROP_ROOT"),
        responding_disks: places.responding,
        ..Settings::default()
    }
}

/// Ignores an invalid value of `MINIO_STORAGE_CLASS_STANDARD`, and returns a warning for it.
/// The variable only takes effect in a new store, so an existing one starts with any value.
fn ignore_invalid_storage_class(reader: &mut RoleReader) -> Option<String> {
    let value = reader.given("REDUNDANCY")?;
    text::trimmed(&value)
        .parse::<StoreRedundancy>()
        .ok()
        .is_none_or(|setting| matches!(setting, StoreRedundancy::Scheme(_)))
        .then(|| {
            reader.reader.ignore("KVFS_REDUNDANCY");
            format!(
                "MINIO_STORAGE_CLASS_STANDARD is ignored: it is {value:?}; expected EC:0 to EC:8"
            )
        })
}

/// Returns the redundancy that this server's settings enforce for its own writes, and the default
/// redundancy that a new store records.
fn redundancy(reader: &mut RoleReader, copies: u8) -> (Redundancy, StoreRedundancy) {
    let names_copies = ["REPLICAS", "QUORUM_WRITE"]
        .iter()
        .any(|name| reader.given(name).is_some());
    let own = if names_copies {
        Redundancy::Copies(copies)
    } else {
        Redundancy::AsConfigured
    };
    let parse = |text: &str| match text.parse::<StoreRedundancy>() {
        Ok(StoreRedundancy::Copies) => Some((Redundancy::Copies(copies), StoreRedundancy::Copies)),
        Ok(StoreRedundancy::Scheme(scheme)) => {
            Some((Redundancy::Stripes(scheme), StoreRedundancy::Auto))
        }
        setting => Some((own, setting.ok()?)),
    };
    let expected = "auto, copies, EC:1 to EC:8, or data and parity shards, such as 4+2";
    reader
        .optional("REDUNDANCY", expected, parse)
        .unwrap_or((own, StoreRedundancy::Auto))
}

/// Returns the name and the addresses of this machine, for a listener on all interfaces.
fn hosts_of(address: &str) -> Vec<String> {
    if ![":", "0.0.0.0:", "[::]:"]
        .iter()
        .any(|prefix| address.starts_with(prefix))
    {
        return Vec::new();
    }
    [
        vec![bootstrap::system::host_name()],
        bootstrap::system::addresses(),
    ]
    .concat()
}

fn history_of(text: &str) -> Option<durations::HistoryLength> {
    let is_off = text.eq_ignore_ascii_case("off");
    let keep = durations::HistoryLength::parse(if is_off { "0" } else { text }).ok()?;
    (is_off || (1..=36_500 * 86_400).contains(&keep.duration.as_secs())).then_some(keep)
}

fn cluster(
    reader: &mut RoleReader,
    root: Option<NewAccessKey>,
    first_redundancy: StoreRedundancy,
) -> ClusterConfig {
    let is_label = |text: &str| {
        NodeLabels {
            domain: Some(text.into()),
            ..NodeLabels::default()
        }
        .problem()
        .is_none()
    };
    let voters = reader.number("VOTERS", "1, 3, 5 or 7");
    if ![1, 3, 5, 7].contains(&voters) {
        reader.problem("VOTERS", &voters.to_string(), "1, 3, 5 or 7");
    }
    ClusterConfig {
        given: None,
        flaw: None,
        list: None,
        refills_drives: false,
        memory_bytes: bootstrap::system::usable_memory(),
        cluster_addr: parts::listener(reader, "CLUSTER_ADDR"),
        may_move_cluster_port: ["CLUSTER_ADDR", "JOIN", "ADVERTISE"]
            .iter()
            .all(|name| reader.given(name).is_none()),
        second_addr: Some(reader.text("UI_ADDR"))
            .filter(|address| !address.is_empty())
            .map(|_| parts::listener(reader, "UI_ADDR")),
        has_cluster_tls: reader.switch("CLUSTER_TLS"),
        advertise: reader.optional("ADVERTISE", "host:port", cluster_port),
        join: reader
            .optional(
                "JOIN",
                "host:port of cluster ports, separated by commas",
                |text| {
                    list(text)
                        .iter()
                        .map(|address| cluster_port(address))
                        .collect()
                },
            )
            .unwrap_or_default(),
        name: reader.optional("NAME", "up to 63 letters, digits and dashes", |text| {
            Some(text.to_ascii_lowercase()).filter(|name| is_server_name(name))
        }),
        domain: reader.optional("DOMAIN", "a label such as rack-1", |text| {
            is_label(text).then(|| text.into())
        }),
        voters,
        first_redundancy,
        allows_shared_disk: reader.switch("ALLOW_SHARED_DISK"),
        awaits_restore: reader.switch("AWAIT_RESTORE"),
        buckets: buckets(reader),
        root,
    }
}

/// Records the files with master keys and certificates in `inputs`, so that the running server can
/// warn if a restart would fail to read them.
fn add_key_files(reader: &mut RoleReader, config: &Config, inputs: &mut Inputs) {
    let mut given = |name: &str| {
        let value = reader.given(name)?;
        let path = text::trimmed(&value);
        (!path.is_empty()).then(|| (reader.role.variable(name), PathBuf::from(path)))
    };
    if let Some((setting, path)) = given("MASTER_KEY_FILE")
        && let Some(keys) = config
            .objects
            .as_ref()
            .and_then(|objects| objects.keys.as_ref())
    {
        let content = Content::MasterKeys(keys.master_keys.clone());
        inputs.add(&setting, &parts::secret_file(&path), content);
    }
    for (name, content) in [
        ("TLS_DIR", Content::TlsDirectory),
        ("OIDC_CA_FILE", Content::Authorities),
        ("WEBHOOK_CA_FILE", Content::Authorities),
    ] {
        if let Some((setting, path)) = given(name) {
            inputs.add(&setting, &path, content);
        }
    }
}

fn read_files(RoleReader { reader, .. }: &mut RoleReader, inputs: &mut Inputs) {
    for name in IN_FILES {
        let of_file = format!("{name}_FILE");
        let Some(path) = reader.optional_unlisted(&of_file) else {
            continue;
        };
        let file = parts::secret_file(Path::new(text::trimmed_unless_path(&path)));
        match text::read(&file) {
            _ if reader.optional_unlisted(name).is_some() => {
                reader.problem(&of_file, &path, &format!("either this or {name}"))
            }
            Ok(value) if !text::trimmed(&value).is_empty() => {
                let value = text::trimmed(&value);
                inputs.add(&of_file, &file, Content::Secret(value.into()));
                reader.inherit(name, value.into(), &of_file)
            }
            Ok(_) => reader.problem(&of_file, &path, "a file that is not empty"),
            Err(error) => reader.problem(
                &of_file,
                &path,
                &format!("a file that can be read: {error}"),
            ),
        }
    }
}

/// Lets each setting take its value from MinIO's name for it. Returns the names under which the
/// root user and the password were found.
fn read_aliases(
    RoleReader { reader, .. }: &mut RoleReader,
    notices: &mut Vec<String>,
) -> [&'static str; 2] {
    let used = ALIASES.map(|(name, others)| {
        let names = std::iter::once(&name).chain(others);
        let found: Vec<_> = names
            .filter_map(|name| Some((*name, reader.optional_unlisted(name)?)))
            .collect();
        let Some((used, value)) = found.first().cloned() else {
            return name;
        };
        for (other, _) in found.iter().filter(|(_, other)| *other != value) {
            notices.push(format!("{other} is ignored, because {used} is set"));
        }
        reader.inherit(name, value, used);
        used
    });
    [used[0], used[1]]
}

/// Returns a warning for each secret that is really a public key or a certificate. This is not an
/// error, because an existing store may need that value to open.
fn public_secrets(RoleReader { reader, .. }: &mut RoleReader) -> Vec<String> {
    let public = IN_FILES.into_iter().filter(|name| {
        let value = reader.optional_unlisted(name).unwrap_or_default();
        *name != OLD_SECRET && bootstrap::secrets::is_public(value.as_bytes())
    });
    let warning = |name| format!("{name} is a public key or a certificate; change it to a secret");
    public.map(warning).collect()
}

/// Lowers the free space that is reserved for the metadata, so that it is at most a tenth of the
/// volume.
fn fit_reserve(loops: &mut coord::Settings, data_dir: &Path) {
    if let Ok(space) = RealDisk.space(places::nearest_existing(data_dir)) {
        loops.reserve_bytes = loops.reserve_bytes.min(space.total / 10);
    }
}

/// Moves the default cluster port if S3 has taken it. Returns a notice if it does.
fn move_cluster_port(reader: &mut RoleReader) -> Option<String> {
    let usual = reader.role.default("CLUSTER_ADDR");
    let is_taken = text::trimmed(&reader.given("ADDR")?).ends_with(usual);
    (is_taken && reader.given("CLUSTER_ADDR").is_none()).then(|| {
        let name = reader.role.variable("CLUSTER_ADDR");
        reader.reader.inherit(&name, ":9003".into(), &name);
        "the cluster port is 9003, because S3 has port 9002".into()
    })
}

fn root_key(
    reader: &mut RoleReader,
    [user_name, password_name]: [&str; 2],
) -> Option<NewAccessKey> {
    let (id, reader) = (reader.text("ROOT_USER"), &mut reader.reader);
    let secret = reader.optional_unlisted(ROOT_PASSWORD).unwrap_or_default();
    if id.is_empty() && secret.is_empty() {
        return None;
    }
    let key = NewAccessKey {
        id,
        secret: text::trimmed(&secret).into(),
        user: ADMIN.into(),
    };
    if !domain::secret::is_root_key_id(&key.id) {
        reader.problem(user_name, &key.id, domain::secret::ROOT_KEY_ID_FORM);
    } else if let Some(problem) = key.problem_for_account() {
        reader.problem(password_name, "(secret)", &format!("a password: {problem}"));
    }
    Some(key)
}

fn buckets(reader: &mut RoleReader) -> Vec<(String, Option<&'static str>)> {
    let mut buckets = Vec::new();
    for entry in reader
        .text("BUCKETS")
        .split([',', ';', ' '])
        .filter(|name| !name.is_empty())
    {
        let (name, access) = entry.split_once(':').unwrap_or((entry, "private"));
        if let Some(problem) = problem_with_name(name) {
            reader.problem(
                "BUCKETS",
                entry,
                &format!("the name of a bucket. {problem}"),
            );
        }
        let public_action = match access {
            "private" | "none" => None,
            "public" | "download" => Some("s3:GetObject"),
            "upload" => Some("s3:PutObject"),
            _ => {
                reader.problem(
                    "BUCKETS",
                    entry,
                    "NAME, NAME:public for anonymous reads, or NAME:upload for anonymous puts",
                );
                None
            }
        };
        buckets.push((name.into(), public_action));
    }
    buckets
}

/// Returns `host:port`. The port can be left out.
fn cluster_port(text: &str) -> Option<String> {
    let authority: http::uri::Authority = text.parse().ok()?;
    let has_port = authority.host().len() < text.len();
    let port = if has_port {
        authority.port_u16()?
    } else {
        9002
    };
    (!authority.host().is_empty()).then(|| format!("{}:{port}", authority.host()))
}
