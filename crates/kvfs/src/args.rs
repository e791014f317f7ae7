//! The command line. The commands for a running store are in the crate `cli`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use cli::ClientOptions;

use crate::settings::declared::{
    CoordCommand, DnCommand, EdgeCommand, Flags, ServerCommand, UpCommand,
};

/// An S3-compatible object store in one binary: from one container to a cluster that heals itself.
#[derive(Parser)]
#[command(
    name = "kvfs",
    version,
    max_term_width = 110,
    after_help = "\
Examples:
  kvfs server                            run a store in ./kvfs-data, with S3 on port 9000
  kvfs cp cat.jpg s3://photos/           upload a file
  kvfs cp s3://photos/cat.jpg copy.jpg   download it
  kvfs sync site s3://www                copy the files that have changed
  kvfs share photos/cat.jpg --for 1h     make a link for somebody without keys

Exit codes: 0 done; 1 failed; 2 wrong usage or settings; 3 not found; 4 refused (signature, \
precondition, conflict); 5 not available, try again; 10 to 12 the data is not safe, see `kvfs \
status --help`; 74 a disk failed, check it before restarting."
)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub verb: Verb,
    /// Connection to the store.
    #[command(flatten)]
    pub client: ClientOptions,
    /// Settings file (TOML).
    #[arg(long, global = true, env = "KVFS_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Log level for stderr: error, warn, info, debug, trace, or a filter like `coord=debug`.
    #[arg(long, global = true, env = "KVFS_LOG", value_name = "FILTER")]
    pub log: Option<String>,
    /// Format of the log: text, or one JSON object per line.
    #[arg(
        long,
        global = true,
        env = "KVFS_LOG_FORMAT",
        value_enum,
        default_value_t = LogFormat::Text,
        value_name = "FORMAT"
    )]
    pub log_format: LogFormat,
}

/// Format of the log.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The commands.
#[derive(Subcommand)]
pub enum Verb {
    /// Run a server, alone or as part of a cluster.
    #[command(after_help = "\
Examples:
  kvfs server                                    one disk: ./kvfs-data
  kvfs server /mnt/d1 /mnt/d2                    two disks, and the metadata in ./kvfs-data
  kvfs server --join a:9002 /mnt/d1 /mnt/d2      with the secret from `kvfs cluster token`

KVFS_ROOT_USER and KVFS_ROOT_PASSWORD set the administrator's access key. Without them, `kvfs keys \
env` prints a key for S3, and `kvfs ui` a link to the console.")]
    Server {
        /// Mount points of the disks.
        #[arg(value_name = "DISK")]
        disks: Vec<String>,
        /// Settings.
        #[command(flatten)]
        flags: Flags<ServerCommand>,
        /// MinIO's name for --addr.
        #[arg(long, hide = true, conflicts_with = "ADDR")]
        address: Option<String>,
        /// MinIO's flag. The console is at /ui/ on the S3 port.
        #[arg(long, hide = true)]
        console_address: Option<String>,
    },
    /// Run a whole store: data nodes, coordinator and gateway, in one process.
    #[command(after_help = "\
Examples:
  kvfs up                           a store on 127.0.0.1:8000, data under ./kvfs-data
  kvfs up --nodes 5 --replicas 3    five data nodes, three copies of each chunk
  kvfs up --processes               each part a process of its own, restarted if it dies")]
    Up {
        /// Settings.
        #[command(flatten)]
        flags: Flags<UpCommand>,
        /// Run each part as its own process and show its pid. Processes that end are restarted.
        #[arg(long)]
        processes: bool,
    },
    /// Run a data node.
    Dn(Flags<DnCommand>),
    /// Run a coordinator; or list and change the coordinators of a running group.
    #[command(
        args_conflicts_with_subcommands = true,
        after_help = "\
Examples:
  kvfs coord                                               the only coordinator, on 127.0.0.1:9000
  COORD_PEERS=a:9000,b:9000,c:9000 COORD_SELF_URL=a:9000 kvfs coord    one of three
  kvfs coord members list --coord a:9000,b:9000
  kvfs coord members replace 2 d:9000                      d in the place of coordinator 2, which \
is lost"
    )]
    Coord {
        /// Settings.
        #[command(flatten)]
        flags: Flags<CoordCommand>,
        /// A command for an existing group.
        #[command(subcommand)]
        verb: Option<cli::Coord>,
    },
    /// Run a gateway. Without EDGE_COORD_URL it also runs the coordinator.
    Edge(Flags<EdgeCommand>),
    /// A command for a running store.
    #[command(flatten)]
    Client(Box<cli::Command>),
    /// Create certificates for TLS.
    Certs {
        /// The command.
        #[command(subcommand)]
        verb: CertsVerb,
    },
    /// Show settings and their sources.
    Config {
        /// The command.
        #[command(subcommand)]
        verb: ConfigVerb,
    },
    /// Show the version of this binary, with its format and level.
    Version,
    /// Print a completion script for a shell.
    #[command(after_help = "Example: kvfs completions bash > \
        ~/.local/share/bash-completion/completions/kvfs")]
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory.
    #[command(after_help = "Example: kvfs man ~/.local/share/man/man1")]
    Man {
        /// The directory. It is created if it is absent.
        directory: PathBuf,
    },
    /// Watch how the store works: demos in a simulator, played on a page in your browser.
    #[command(after_help = "\
Examples:
  kvfs lab                                          open http://127.0.0.1:8010 in a browser
  kvfs lab record a-node-is-drained > drain.json    everything that happens, as JSON")]
    Lab {
        /// Address of the page. Only this machine can reach it.
        #[arg(long, default_value = ::lab::server::ADDRESS, value_name = "ADDRESS")]
        addr: String,
        /// A command.
        #[command(subcommand)]
        verb: Option<LabVerb>,
    },
    /// Run a demo of a principle on its own store. Fails if the principle does not hold.
    #[command(after_help = "Exit codes: 0 all as the script says; 1 a deviation; 2 no such demo.")]
    Demo {
        /// `list`, `all`, `chaos`, or a demo's name or letter.
        name: String,
        /// Break what the demo shows. The demo must then fail.
        #[arg(long = "break")]
        sabotage: bool,
    },
}

/// Commands of the lab.
#[derive(Subcommand)]
pub enum LabVerb {
    /// Run a scenario and print its recording.
    Record {
        /// A demo's name or letter.
        name: String,
        /// Determines delays, elections and the ids of the cluster.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// A bug to plant in the store, such as `early-answers`.
        #[arg(long, value_name = "BUG")]
        plant: Option<String>,
        /// A fault at a certain time, such as `90000us:kill:dn1`. Can be repeated.
        #[arg(long, value_name = "FAULT")]
        then: Vec<String>,
    },
}

/// Commands for certificates.
#[derive(Subcommand)]
pub enum CertsVerb {
    /// Create a CA, and certificates for servers and clients. Prints the settings that use them.
    /// For development only.
    #[command(
        after_help = "Example: kvfs certs dev certs --host storage.example.org --host 10.0.0.7"
    )]
    Dev {
        /// The directory for the files. Existing files are not overwritten.
        directory: PathBuf,
        /// A name or IP address of a server, in addition to localhost, 127.0.0.1 and ::1. Can be
        /// repeated.
        #[arg(long = "host", value_name = "NAME_OR_IP", value_parser = host)]
        hosts: Vec<String>,
    },
}

/// Commands for settings.
#[derive(Subcommand)]
pub enum ConfigVerb {
    /// Print each setting of a role and its source: a flag, the environment, the file or the
    /// default.
    Show {
        /// The role.
        #[arg(value_enum, default_value_t = Role::Up)]
        role: Role,
    },
}

/// The role of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// A server.
    Server,
    /// Everything in one process.
    Up,
    /// Data node.
    Dn,
    /// Coordinator.
    Coord,
    /// Gateway.
    Edge,
}

/// Accepts names that can be in a certificate: an IP address, or letters, digits, dots and hyphens.
fn host(text: &str) -> Result<String, String> {
    let name = !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || ".-*".contains(letter));
    if name || text.parse::<IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("expected a host name or an IP address, without a port".into())
    }
}
