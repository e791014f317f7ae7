//! All settings of the *roles*, which are the kinds of process: `server`, `up`, `dn`, `coord` and
//! `edge`. Each setting is declared once, with its name, flag, default and meaning.
//!
//! The flags of the command line, `kvfs config show`, the environment of child processes and the
//! tables in `docs/operations/reference/settings.md` are made from these declarations.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::path::Path;

use anyhow::Result;
use bootstrap::settings::{Problem, SettingsError, Sources};
use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches};

/// A setting of a role.
#[derive(PartialEq, Eq)]
pub struct Setting {
    /// Its environment variable without the prefix of the role: `ADDR` for `DN_ADDR`.
    pub name: &'static str,
    /// Its flag; empty if it has none.
    pub flag: &'static str,
    /// Its default; empty if it has none.
    pub default: &'static str,
    /// Description of its effect.
    pub help: &'static str,
}

/// A role and its settings.
pub struct Role {
    /// Prefix of the environment variables.
    pub prefix: &'static str,
    /// The settings, in groups that several roles can share.
    pub settings: &'static [&'static [Setting]],
}

const fn setting(
    name: &'static str,
    flag: &'static str,
    default: &'static str,
    help: &'static str,
) -> Setting {
    Setting {
        name,
        flag,
        default,
        help,
    }
}

const READY_FILE: Setting = setting(
    "READY_FILE",
    "ready-file",
    "",
    "File to create with the address when the process is ready",
);

const METRICS: Setting = setting("METRICS", "", "true", "Whether /metrics is served");

#[rustfmt::skip]
const OBJECTS: &[Setting] = &[
    setting("REPLICAS", "replicas", "3", "Copies of each chunk, 1 to 16"),
    setting("QUORUM_WRITE", "quorum", "0",
        "Number of durable copies before a write succeeds; 0 means more than half"),
    setting("CHUNK_SIZE", "chunk-size", "0",
        "Size of a chunk, and of each shard of a full stripe, in bytes, up to 16 MiB. 0 means 4 \
        MiB, except that a stripe with K data shards gets shards of at least 8 MiB / K"),
    setting("CHUNK_MODE", "chunk-mode", "fixed",
        "How objects are split into chunks: `fixed` sizes, or `cdc` for content-defined chunks"),
    setting("PLACEMENT_PREFER", "placement-prefer-class", "",
        "Storage class for new objects, if it has enough disks"),
    setting("BODY_BUDGET", "", "268435456",
        "Memory for the bodies of all requests, in bytes: at least 32 MiB, of which 1/16 is kept \
        for small requests"),
    setting("MASTER_KEY_FILE", "", "",
        "File with the master keys that encrypt the KMS keys. By default, the cluster secret does \
        that. The first key in the file encrypts, and all of its keys can decrypt"),
    setting("ENCRYPT_NEW_BUCKETS", "", "false", "Whether each new bucket encrypts its objects"),
];

#[rustfmt::skip]
const COORDINATOR: &[Setting] = &[
    setting("REBALANCE_AFTER", "", "30s",
        "Time to wait after the set of disks has last changed, before rebalancing begins"),
    setting("SCRUB_PERIOD", "", "336h",
        "Time in which the scrub reads and verifies all files on the disks once; 0s switches the \
        scrub off"),
    setting("BUCKET_METRICS", "", "false",
        "Whether /metrics shows the name, the usage and the quota of each bucket"),
    setting("REPAIR_RATE", "", "134217728",
        "Maximum bytes per second that repair and rebalancing read and write on each disk; 0 \
        switches both off"),
    setting("REPAIR_CONCURRENCY", "", "8",
        "Number of files that repairs create on each disk at the same time, 1 to 32. They are \
        fewer while the server that receives them is short of memory, and up to four times as \
        many if they are small"),
    setting("REBALANCE_CONCURRENCY", "", "2",
        "Number of files that rebalancing creates on each disk at the same time, 1 to 32"),
    setting("GC_INTERVAL", "", "5s", "Interval between garbage collections"),
    setting("SWEEP_INTERVAL", "", "10m",
        "Interval between inventory checks, which compare a disk's files with the metadata"),
    setting("SWEEP_DELAY", "", "1h",
        "Time for which an orphan, a file that the metadata does not know, is kept before it is \
        deleted. There is no delay while a disk is low on space"),
    setting("SNAPSHOT_DIR", "snapshot-dir", "", "Directory for scheduled backups of the metadata"),
    setting("SNAPSHOT_INTERVAL", "", "1h",
        "Interval between the metadata backups in --snapshot-dir; 0 switches them off"),
    setting("SNAPSHOT_KEEP", "", "7",
        "Number of metadata backups to keep in --snapshot-dir"),
    setting("LOG_KEEP", "", "15m",
        "Time for which Raft log entries are kept, up to 2 GiB. Unless it is 0, they stay longer \
        for an absent server, while the log is smaller than the metadata and the disk has room. A \
        server that lags further is sent a full snapshot of the metadata"),
    setting("TABLE_CACHE_BYTES", "", "33554432",
        "Size of the metadata cache in bytes, at least 1048576. The page cache of the operating \
        system is used in addition"),
    setting("WAL_PATH", "wal-path", "", "File for the metadata change log, in lines of JSON"),
];

/// Largest value of `REPAIR_CONCURRENCY` and `REBALANCE_CONCURRENCY`. A data node accepts no more.
pub const MAX_CONCURRENCY: usize = 32;

/// The timers of a group of coordinators.
#[rustfmt::skip]
pub const ELECTION: &[Setting] = &[
    setting("ELECTION_HB_INTERVAL", "", "100ms",
        "Interval between Raft heartbeats, 10ms to 10s. It must be longer than a round trip \
        between the servers"),
    setting("ELECTION_TIMEOUT_MIN", "", "300ms",
        "Minimum election timeout, up to 1m. If it is unset, at least three heartbeat intervals"),
    setting("ELECTION_TIMEOUT_MAX", "", "600ms",
        "Maximum election timeout, up to 2m. If it is unset, at least twice the minimum"),
];

const REPAIR_AFTER: &str =
    "Time without a response after which the replicas of a disk are created again on other disks";
const GC_DELAY: &str = "\
    Time for which the data of deleted objects stays on the disks, because older metadata backups \
    refer to it. There is no delay while a disk is low on space";
const NODE_BACKUPS: &str = "\
    Minimum interval between two full backups of the metadata to the data disks; 0s switches them \
    off. In between, new log entries are backed up every 10 s";
const RESERVE: Setting = setting(
    "RESERVE_BYTES",
    "",
    "-1",
    "Bytes that each disk keeps free; -1 means 1 GiB, but between 2 % and 10 % of the disk",
);

const SEGMENTS: Setting = setting(
    "SEGMENTS",
    "",
    "true",
    "Whether servers write new chunks of up to 1 MiB into shared files, which is faster. \
    Existing chunks stay where they are",
);

/// The S3 API of a gateway, and the console.
#[rustfmt::skip]
const S3: &[Setting] = &[
    setting("S3_REGION", "", "",
        "Region that S3 clients must sign with. Without it, they can use any, and the store \
        reports us-east-1"),
    setting("S3_DOMAIN", "", "",
        "Domains for virtual-hosted requests, separated by commas. With s3.example.org, the host \
        photos.s3.example.org names the bucket photos. By default, the path names the bucket"),
    setting("S3_AUDIT_LOG", "", "",
        "File for the audit log, which has a line of JSON for each S3 or native request. To \
        rotate the file, rename it at any time"),
    setting("S3_AUDIT_REQUIRED", "", "false",
        "Whether requests are refused while the audit log cannot be written"),
    setting("OIDC_CA_FILE", "", "",
        "PEM file with the CAs to trust for OIDC providers. Default: the CAs of the system"),
    setting("OIDC_TOKEN_FILE", "", "",
        "File with a token of the server's service account. The server sends the token to its \
        issuer if the issuer requires authentication to fetch its public keys"),
    setting("WEBHOOK_CA_FILE", "", "",
        "PEM file with the CAs for webhooks, brokers and other sites. Default: the system's CAs"),
    setting("S3_DAY", "", "24h", "Length of a day in lifecycle rules. Shorter days are for tests"),
    setting("TRUSTED_PROXIES", "", "",
        "Addresses or networks of reverse proxies, separated by commas. Only their Forwarded and \
        X-Forwarded-* headers count"),
    setting("IDLE_TIMEOUT", "", "75s",
        "Time after which an idle connection is closed, 1s to 24h. Keep it above the idle timeout \
        of your load balancer"),
    setting("SEND_TIMEOUT", "", "10m",
        "Time for which a client may pause a download, 30s to 24h. It is 30s while other downloads \
        wait for memory"),
    setting("MAX_CONNECTIONS", "", "",
        "Maximum number of client connections, up to half the limit of open files. Default: an \
        eighth of that limit, and at most 16,384"),
    setting("CORS_ORIGINS", "", "",
        "Origins whose web pages may use the buckets that have no CORS rules, separated by \
        commas; * allows all origins"),
    setting("IGNORE_ACL_HEADERS", "", "false",
        "Whether new objects and buckets are private, even with a header such as x-amz-acl"),
    setting("ACL_GRANTS", "", "true",
        "Whether PutBucketAcl and PutObjectAcl can give permissions to others. Existing ACLs stay"),
    setting("PUBLIC_URL", "", "",
        "URL at which clients reach the store, for `kvfs ui`, `kvfs keys env` and shared links"),
    setting("UI", "", "true", "Whether the console is served at /ui/"),
    setting("UI_PLAIN_HTTP", "", "false",
        "Whether the console lets people sign in with a secret key without TLS. Others on the \
        network can then read that key"),
];

/// `kvfs server`.
#[rustfmt::skip]
pub const SERVER: Role = Role {
    prefix: "KVFS",
    settings: &[&[
        setting("ADDR", "addr", ":9000", "Where to listen for S3, the console and administration"),
        setting("UI_ADDR", "", "",
            "A second address that serves the same as KVFS_ADDR, for programs that expect the \
            console on a port of its own"),
        setting("WEBSITE_ADDR", "", "",
            "Address of a listener that serves buckets as static websites, and nothing else"),
        setting("WEBSITE_DOMAIN", "", "",
            "Domain whose subdomains name the buckets of websites. For a host outside this \
            domain, the whole host name is the name of the bucket"),
        setting("DATA_DIR", "data-dir", "./kvfs-data",
            "Directory for metadata and secrets. Without disks, it also holds the objects"),
        setting("DISKS", "", "",
            "Mount points of the disks, separated by commas. You can also give them as the \
            arguments of `kvfs server`"),
        setting("JOIN", "join", "",
            "Cluster ports of other servers, host:port, separated by commas. All servers can have \
            the same list"),
        setting("NAME", "name", "",
            "Name of this server, which never changes. Default: the host name at the first start"),
        setting("CLUSTER_ADDR", "cluster-addr", ":9002",
            "Where to listen for other servers. If the default is taken, a single server uses a \
            free port"),
        setting("CLUSTER_TLS", "", "true",
            "Whether servers use TLS with each other. Without it, others on the network can read \
            objects and keys. All servers need the same value"),
        setting("ADVERTISE", "advertise", "",
            "Address at which other servers reach the cluster port, if it is not the one that \
            this server connects from"),
        setting("DOMAIN", "domain", "", "Failure domain, such as a rack. Default: this server"),
        setting("VOTERS", "voters", "3",
            "Number of servers that vote in the Raft group of the metadata: 1, 3, 5 or 7"),
        setting("ROOT_USER", "", "",
            "Access key id of the administrator. MINIO_ROOT_USER and MINIO_ACCESS_KEY work too"),
        setting("WRAPPED_KEY_FILE", "", "",
            "File with master keys that Vault has encrypted, from `kvfs kms wrap`"),
        setting("VAULT_KEY_URL", "", "",
            "URL of the transit key that decrypts KVFS_WRAPPED_KEY_FILE, such as \
            https://vault:8200/v1/transit/keys/kvfs"),
        setting("VAULT_TOKEN_FILE", "", "", "File with the token for Vault, read at each attempt"),
        setting("VAULT_CA_FILE", "", "",
            "PEM file with the CAs to trust for Vault. Default: the CAs of the system"),
        setting("DEFAULT_HISTORY", "", "",
            "Time for which each new bucket keeps deleted and replaced objects, such as 7d. The \
            store remembers the value until a server starts with another value, or with `off`"),
        setting("BUCKETS", "", "",
            "Buckets to create, separated by commas. NAME:public allows anonymous reads, and \
            NAME:upload anonymous puts. MINIO_DEFAULT_BUCKETS works too"),
        setting("REDUNDANCY", "", "",
            "Redundancy for buckets without a storage policy. `copies` or a scheme such as 4+2 \
            fixes it. With `auto` (the default), or `EC:N` for N parity shards, the store \
            chooses the scheme; these two values take effect only in a new store. \
            MINIO_STORAGE_CLASS_STANDARD works too"),
        setting("COMPRESSION", "", "",
            "Compression of new objects: on, off or with-encryption. Each start applies the value \
            to the whole store. Without it, a new store has `on`. A store that was created \
            without compression first needs `kvfs cluster compression on`. \
            MINIO_COMPRESSION_ENABLE and MINIO_COMPRESSION_ALLOW_ENCRYPTION work too"),
        setting("MEMORY", "", "",
            "Memory for buffers and caches, at least 64MiB. It replaces the defaults of \
            KVFS_BODY_BUDGET and KVFS_TABLE_CACHE_BYTES. Default: a share of the machine or \
            container"),
        setting("DISK_CHECK_INTERVAL", "", "1s",
            "Interval at which each disk is tested while nothing changes, 1s to 24h. The status \
            can miss the failure of an idle disk for that long"),
        setting("TLS_DIR", "tls-dir", "",
            "Directory with the certificate of the S3 port: public.crt and private.key, or tls.crt \
            and tls.key"),
        setting("ALLOW_SHARED_DISK", "", "false",
            "Whether two new disks can be on the same file system, and whether a first start \
            accepts a disk whose file system is not mounted"),
        setting("AWAIT_RESTORE", "", "false",
            "Whether an empty server waits for `kvfs cluster recover --from TARGET`, instead of \
            creating or joining a store. A server that belongs to a store ignores this setting"),
        setting("IMAGE_VOLUME", "", "",
            "Path of the volume that the container image declares. The image sets this variable, \
            so that a new store keeps its data directory on a volume that you have mounted"),
        setting("DROP_ROOT", "", "false",
            "Whether a server that is started as root switches to the user who owns the data \
            directory. The container image sets this variable"),
        READY_FILE,
        RESERVE,
        SEGMENTS,
        METRICS,
        setting("GC_DELAY", "", "1h", GC_DELAY),
        setting("REPAIR_AFTER", "", "15m", REPAIR_AFTER),
        setting("NODE_BACKUPS", "", "5m", NODE_BACKUPS),
        setting("LOG_TAILS", "", "true",
            "Whether a store of one or two servers keeps log replicas, that is, copies each \
            metadata change to a data disk before acknowledging it. A single server whose data \
            directory is on mirrored disks does not need them"),
    ], OBJECTS, S3, COORDINATOR, ELECTION],
};

/// `kvfs up`.
#[rustfmt::skip]
pub const UP: Role = Role {
    prefix: "UP",
    settings: &[&[
        setting("ADDR", "addr", "127.0.0.1:8000", "Where to listen"),
        setting("DATA_DIR", "data-dir", "./kvfs-data", "Directory for all data"),
        setting("NODES", "nodes", "3",
            "Number of data nodes, 1 to 100. Nodes of an earlier start run as well"),
        READY_FILE,
        RESERVE,
        SEGMENTS,
        METRICS,
        setting("GC_DELAY", "", "5s",
            "Time for which garbage is kept; 1h if backups are scheduled"),
        setting("REPAIR_AFTER", "", "1m", REPAIR_AFTER),
        setting("NODE_BACKUPS", "", "0s", NODE_BACKUPS),
    ], OBJECTS, S3, COORDINATOR],
};

/// `kvfs dn`.
#[rustfmt::skip]
pub const DN: Role = Role {
    prefix: "DN",
    settings: &[&[
        setting("ID", "id", "", "Name of the node for logs; required"),
        setting("ADDR", "addr", "127.0.0.1:8080", "Where to listen"),
        setting("DATA_DIR", "data-dir", "", "Directory for chunks; required"),
        READY_FILE,
        setting("QUEUE_BYTES", "", "67108864",
            "Memory for puts between their arrival and the disk, in bytes; at least 16 MiB"),
        setting("DOMAIN", "", "",
            "The node's failure domain, such as the name of its machine or rack"),
        RESERVE,
        SEGMENTS,
        METRICS,
    ]],
};

/// `kvfs coord`.
#[rustfmt::skip]
pub const COORD: Role = Role {
    prefix: "COORD",
    settings: &[&[
        setting("ADDR", "addr", "127.0.0.1:9000", "Where to listen"),
        setting("DATA_DIR", "data-dir", "./coord-data", "Directory for metadata"),
        setting("DNS", "dns", "",
            "Data nodes to register, host:port, separated by commas. None is removed by leaving \
            it out"),
        setting("PEERS", "peers", "",
            "All coordinators that initialize the group, including this one, host:port, separated \
            by commas. Without it, a group of one"),
        setting("SELF_URL", "self-url", "",
            "Address at which the other coordinators reach this one, as in the list"),
        READY_FILE,
        METRICS,
        setting("GC_DELAY", "", "1h", GC_DELAY),
        setting("REPAIR_AFTER", "", "15m", REPAIR_AFTER),
        setting("NODE_BACKUPS", "", "5m", NODE_BACKUPS),
    ], COORDINATOR, ELECTION],
};

/// `kvfs edge`.
#[rustfmt::skip]
pub const EDGE: Role = Role {
    prefix: "EDGE",
    settings: &[&[
        setting("ADDR", "addr", "127.0.0.1:8000", "Where to listen"),
        setting("COORD_URL", "coord-url", "",
            "Addresses of the coordinators, separated by commas. Without it, the gateway runs \
            its own coordinator"),
        setting("ROLE", "role", "primary",
            "`primary` accepts writes; `follower` refers writers to the primary"),
        setting("PRIMARY_URL", "primary-url", "", "URL of the primary, for a follower"),
        setting("COORD_LOOKUP_CACHE_TTL", "coord-lookup-cache-ttl", "0s",
            "Time for which cached metadata may be used, such as 5s. Reads can then be outdated \
            by that time"),
        setting("SKIP_AUTH", "skip-auth", "false",
            "Accept requests without a signature, on loopback only"),
        READY_FILE,
        METRICS,
    ], OBJECTS, S3, HOSTED, COORDINATOR, ELECTION],
};

#[rustfmt::skip]
const HOSTED: &[Setting] = &[
    setting("DATA_DIR", "data-dir", "./edge-data",
        "Directory for the metadata of its own coordinator"),
    setting("DNS", "dns", "",
        "Data nodes that its own coordinator registers, at least as many as copies"),
    setting("PEERS", "peers", "",
        "The gateways whose coordinators initialize the group, host:port, separated by commas"),
    setting("SELF_URL", "self-url", "", "Address at which those gateways reach this one"),
    setting("GC_DELAY", "", "1h", GC_DELAY),
    setting("REPAIR_AFTER", "", "15m", REPAIR_AFTER),
    setting("NODE_BACKUPS", "", "5m", NODE_BACKUPS),
];

/// Returns the names of the gateway settings that apply only if the gateway runs an embedded
/// coordinator.
pub fn of_own_coordinator() -> impl Iterator<Item = &'static str> {
    let settings = HOSTED.iter().chain(COORDINATOR);
    settings.map(|setting| setting.name)
}

impl Role {
    /// Returns all settings.
    pub fn all(&self) -> impl Iterator<Item = &'static Setting> + use<> {
        self.settings.iter().copied().flatten()
    }

    /// Returns the environment variable of a setting.
    pub fn variable(&self, name: &str) -> String {
        format!("{}_{name}", self.prefix)
    }

    /// Returns the default of a setting.
    pub fn default(&self, name: &str) -> &'static str {
        let declared = self.all().find(|setting| setting.name == name);
        debug_assert!(declared.is_some(), "{name} is not declared");
        declared.map_or("", |setting| setting.default)
    }
}

/// A command that runs a role.
pub trait RoleCommand: 'static {
    /// The role.
    const ROLE: Role;
}

macro_rules! roles {
    ($($name:ident = $role:ident),*) => {
        $(
            #[doc = concat!("The command of [`", stringify!($role), "`].")]
            pub struct $name;
            impl RoleCommand for $name {
                const ROLE: Role = $role;
            }
        )*
    };
}

roles!(
    ServerCommand = SERVER,
    UpCommand = UP,
    DnCommand = DN,
    CoordCommand = COORD,
    EdgeCommand = EDGE
);

/// The values of a role's flags, keyed by the names of the corresponding environment variables.
pub struct Flags<R>(BTreeMap<String, String>, PhantomData<R>);

impl<R: RoleCommand> Flags<R> {
    /// Returns the sources of this role's settings: these flags, the environment, and the settings
    /// file.
    pub fn sources(&self, config: Option<&Path>) -> Result<Sources> {
        let mut sources = sources(config)?;
        sources.flags.clone_from(&self.0);
        Ok(sources)
    }
}

impl<R: RoleCommand> Args for Flags<R> {
    fn augment_args(mut command: Command) -> Command {
        for setting in R::ROLE.all().filter(|setting| !setting.flag.is_empty()) {
            let variable = R::ROLE.variable(setting.name);
            let default = match setting.default {
                "" => String::new(),
                default => format!(", default {default}"),
            };
            let flag = Arg::new(setting.name)
                .long(setting.flag)
                .value_name("VALUE")
                .help(format!("{} [{variable}{default}]", setting.help));
            command = command.arg(flag);
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<R: RoleCommand> FromArgMatches for Flags<R> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let flags = R::ROLE.all().filter(|setting| !setting.flag.is_empty());
        let given = flags.filter_map(|setting| {
            let value = matches.get_one::<String>(setting.name)?;
            Some((R::ROLE.variable(setting.name), value.clone()))
        });
        Ok(Self(given.collect(), PhantomData))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Returns the environment and the settings file.
pub fn sources(config: Option<&Path>) -> Result<Sources> {
    let sources = Sources::from_process();
    let Some(path) = config else {
        return Ok(sources);
    };
    let text = bootstrap::text::read(path).map_err(|error| {
        SettingsError(vec![Problem {
            name: "--config".into(),
            value: path.display().to_string(),
            expected: format!("a settings file that can be read: {error}"),
        }])
    })?;
    let sources = Sources {
        file_name: path.display().to_string(),
        ..sources
    };
    Ok(sources
        .with_file(&text)
        .map_err(|problem| SettingsError(vec![problem]))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Page with the settings of a server.
    const PAGE: &str = "../../docs/operations/reference/settings.md";

    /// Page with those of the other roles.
    const ROLES_PAGE: &str = "../../docs/appendix/settings-of-the-separate-roles.md";

    /// The defaults that a server derives from its memory, in place of the declared ones.
    #[rustfmt::skip]
    const DERIVED_DEFAULTS: [(&str, &str); 3] = [
        ("MEMORY", "an eighth of the usable memory, between 512 MiB and 8 GiB, but at most half"),
        ("BODY_BUDGET", "half of `KVFS_MEMORY`, but at most 256 MiB for each disk. Without \
            `KVFS_JOIN`, at least three disks count"),
        ("TABLE_CACHE_BYTES", "a quarter of `KVFS_MEMORY`. Below 512 MiB, it is an eighth, but at \
            least 16 MiB"),
    ];

    /// Returns the description of a default that `role` derives at its start.
    fn derived_default(role: &Role, name: &str) -> Option<&'static str> {
        let derived = DERIVED_DEFAULTS.iter().find(|entry| entry.0 == name)?;
        (role.prefix == SERVER.prefix).then_some(derived.1)
    }

    /// Returns the table of a role for its page. Settings that equal those of a server are only
    /// named, without a description.
    fn table(role: &Role) -> String {
        let (shared, own): (Vec<&Setting>, Vec<&Setting>) = role.all().partition(|setting| {
            role.prefix != SERVER.prefix
                && SERVER.all().any(|known| known == *setting)
                && derived_default(&SERVER, setting.name).is_none()
        });
        let mut table = String::from(
            "| Flag | Environment | TOML | Default | Meaning |\n|---|---|---|---|---|\n",
        );
        for Setting {
            name,
            flag,
            default,
            help,
        } in own
        {
            let code = |text: &str| match text {
                "" => "–".to_string(),
                text => format!("`{text}`"),
            };
            let flag = if flag.is_empty() {
                "–".into()
            } else {
                format!("`--{flag}`")
            };
            let toml = format!("{}.{}", role.prefix, name).to_lowercase();
            let variable = role.variable(name);
            let default = derived_default(role, name).map_or_else(|| code(default), String::from);
            table += &format!("| {flag} | `{variable}` | `{toml}` | {default} | {help} |\n");
        }
        if !shared.is_empty() {
            let names: Vec<_> = shared
                .iter()
                .map(|setting| role.variable(setting.name))
                .collect();
            let names = names.join("`, `");
            let link = "[in a server](../operations/reference/settings.md#kvfs-server)";
            table += &format!("\nThe same as {link}: `{names}`.\n");
        }
        table
    }

    /// Compares the tables in the documentation with the declarations. With `KVFS_UPDATE=1`, writes
    /// them.
    #[test]
    fn settings_page_contains_the_declared_settings() {
        check_page(PAGE, &[SERVER]);
        check_page(ROLES_PAGE, &[UP, DN, COORD, EDGE]);
    }

    fn check_page(path: &str, roles: &[Role]) {
        let before = std::fs::read_to_string(path).unwrap();
        let mut page = before.clone();
        for role in roles {
            let begin = format!("<!-- settings of {} -->\n", role.prefix);
            let start = page.find(&begin).unwrap() + begin.len();
            let end = start + page[start..].find("<!-- end -->").unwrap();
            page.replace_range(start..end, &format!("\n{}\n", table(role)));
        }
        if std::env::var_os("KVFS_UPDATE").is_some() {
            std::fs::write(path, &page).unwrap();
            return;
        }
        assert!(
            page == before,
            "{path} is outdated: run this test again with KVFS_UPDATE=1, and commit the page"
        );
    }

    #[test]
    fn names_and_flags_are_unique() {
        for role in [SERVER, UP, DN, COORD, EDGE] {
            let flags = role.all().filter(|setting| !setting.flag.is_empty());
            let mut all: Vec<_> = role.all().map(|setting| setting.name).collect();
            all.extend(flags.map(|setting| setting.flag));
            all.sort_unstable();
            let count = all.len();
            all.dedup();
            assert_eq!(all.len(), count, "{}", role.prefix);
        }
    }
}
