//! The command line: each command of a client or operator, with its arguments.
//!
//! Every command writes its result to [`Session::out`], as text or as one JSON value, and its
//! progress to stderr ([`progress`]). Commands return only when the last byte is acknowledged or
//! verified.

mod access_plans;
mod apply;
mod backup;
pub mod bench;
mod bucket;
mod bucket_settings;
mod cluster;
mod compare;
mod compression;
pub mod confirmation;
pub mod container;
mod diagnosis;
mod env_file;
mod errors;
mod feed;
mod history;
mod identities;
mod key_file;
pub mod link;
mod migration;
mod moment;
mod objects;
pub mod output;
mod package;
mod plans;
mod profiles;
mod recovery;
mod remotes;
mod replication;
pub mod restore_plan;
mod secrets;
mod session;

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;
use futures_util::future::LocalBoxFuture;

pub use cluster::recover::recover_if_complete;
pub use errors::{exit_code, hint};
pub use identities::vault::{Vault, VaultOptions};
pub use objects::target::RemotePath;
pub use output::{Output, progress, terminal};
pub use secrets::read_master_keys;
pub use session::{ClientOptions, GivenAdmin, Session};
pub use transfer::files::clean_up;

/// The commands for a running store.
#[derive(Subcommand)]
pub enum Command {
    /// Store a file, or standard input, as an object.
    Put(objects::put::Put),
    /// Fetch an object into a file, or to standard output.
    Get(objects::get::Get),
    /// Copy files and folders into the store, out of it, or within it.
    Cp(objects::cp::Cp),
    /// Copy the files of a folder that are new or have changed.
    Sync(objects::cp::SyncFolder),
    /// Move or rename objects and files.
    Mv(objects::cp::Mv),
    /// Show the size of a folder, and of the folders in it.
    Du(objects::du::Du),
    /// Print a link that lets anybody download or upload one object.
    Share(objects::share::Share),
    /// Bring back an object that was deleted or replaced.
    Undo(history::undo::Undo),
    /// Copy buckets from another S3 store, such as MinIO, AWS, Garage or Ceph.
    Import(replication::import::Import),
    /// Keep a copy of a bucket in another S3 store.
    Mirror(replication::mirror::Mirror),
    /// Back up the whole store to another site, and restore it.
    #[command(subcommand)]
    Backup(backup::Backup),
    /// Restore objects to an earlier point in time.
    Restore(history::restore::BucketRestore),
    /// Create, list and remove snapshots, which are named states of a bucket.
    #[command(subcommand)]
    Snapshot(history::snapshot::Snapshot),
    /// Show the changes of a bucket as they happen.
    Watch(history::watch::Watch),
    /// Manage webhooks, brokers, and the targets of replication.
    #[command(subcommand)]
    Target(history::webhooks::Webhooks),
    /// List buckets, or a bucket's objects.
    Ls(objects::ls::Ls),
    /// Show an object. Without a name, show the totals of all objects and the space that
    /// deduplication saves.
    Stat(objects::stat::Stat),
    /// Show or change the tags of an object.
    Tag(objects::tag::Tag),
    /// Remove an object, a version or a folder.
    Rm(objects::rm::Rm),
    /// Make a bucket.
    Mb(bucket::Mb),
    /// Remove a bucket.
    Rb(bucket::Rb),
    /// Sign a URL: prints `path?query`, which permits METHOD on PATH without other credentials.
    Sign(objects::sign::Sign),
    /// List, check, replace, remove or recover servers, or plan a cluster.
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// List, replace, remove and manage disks.
    #[command(subcommand)]
    Disk(cluster::disk::Disk),
    /// Check whether the store accepts writes. The exit code is 0 if it does, and 5 if not.
    Ready(cluster::ready::Ready),
    /// Manage the data nodes of the separate roles. For `kvfs server`, use `kvfs disk`.
    #[command(subcommand)]
    Node(cluster::node::Node),
    /// Manage data nodes with the commands of the Go version.
    #[command(subcommand)]
    Dns(cluster::node::Dns),
    /// Create and fork buckets, and show or change their access and settings.
    #[command(subcommand)]
    Bucket(bucket::Bucket),
    /// Show what each bucket contains, and its quota.
    Usage(bucket::usage::Usage),
    /// Manage the keys that sign URLs of the native API.
    #[command(subcommand)]
    Urlkey(identities::urlkey::Urlkey),
    /// Manage the S3 access keys of accounts.
    #[command(subcommand)]
    Keys(identities::keys::Keys),
    /// List and remove accounts, with their users and roles.
    #[command(subcommand)]
    Account(identities::account::Account),
    /// Manage the keys for server-side encryption.
    #[command(subcommand)]
    Kms(identities::kms::Kms),
    /// Manage the users of your account, with their keys and permissions.
    #[command(subcommand)]
    User(identities::user::User),
    /// Manage OpenID Connect providers, for single sign-on and service accounts.
    #[command(subcommand)]
    Oidc(identities::oidc::Oidc),
    /// Set up the buckets, policies, groups, users and keys that a file describes.
    Apply(apply::Apply),
    /// List the buckets, users, access keys and bucket settings that differ between two sites.
    Compare(compare::Compare),
    /// Show the results of the health probes of each data node.
    Heartbeat,
    /// Show whether this gateway accepts changes, or which one does.
    Role,
    /// Show an object's record: its chunks, and the disks that have them.
    Inspect(cluster::diagnostics::Inspect),
    /// Show whether the data is safe, and the state of the cluster.
    Status(cluster::status::Status),
    /// Show what has happened: lost disks, elections, new keys and buckets.
    Events(cluster::diagnostics::Events),
    /// Save the address of a store and an access key, for all other commands.
    Login(session::login::Login),
    /// Forget a saved access key.
    Logout,
    /// Show which store and which key the commands use.
    Whoami,
    /// Show the recent requests of all servers.
    Trace(diagnosis::trace::Trace),
    /// Explain why a request was refused, and how to allow it.
    Why(diagnosis::trace::Why),
    /// Look for risky settings, and name the fix for each.
    Doctor(diagnosis::doctor::Doctor),
    /// Print the settings for Prometheus.
    #[command(subcommand)]
    Metrics(diagnosis::metrics::Metrics),
    /// Print a link to the console, which shows and administers the store in your browser.
    Ui,
    /// Inspect and control repairs. They run automatically.
    #[command(args_conflicts_with_subcommands = true)]
    Repair {
        /// A command about repairs.
        #[command(subcommand)]
        verb: Option<cluster::repair::Repair>,
        /// The flags of the Go version.
        #[command(flatten)]
        go: cluster::go_commands::PlanOrApply,
    },
    /// The same as `repair`, for users of the Go version.
    #[command(hide = true)]
    Rebalance(cluster::go_commands::PlanOrApply),
    /// Show or delete data that no object refers to. Garbage collection also runs automatically.
    Gc(cluster::go_commands::Gc),
    /// Show what repairs do automatically.
    #[command(hide = true)]
    Auto,
    /// Compare nodes and metadata, for users of the Go version.
    #[command(hide = true, subcommand)]
    AntiEntropy(cluster::go_commands::AntiEntropy),
    /// Back up, verify, inspect and restore the metadata.
    #[command(subcommand)]
    Meta(recovery::meta::Meta),
    /// Compare a backup of the metadata with the files of all disks.
    Fsck(recovery::fsck::Fsck),
    /// Export all readable objects of a stopped store as files. To bring the store itself back, use
    /// `kvfs cluster recover`.
    Recover(recovery::fsck::Recover),
    /// Convert a directory or a backup that the first release wrote (format 1).
    Migrate(migration::Migrate),
    /// Simulate the placement of chunks, and count how many would move if nodes were added, removed
    /// or relabelled.
    PlacementSim(cluster::placement_sim::PlacementSim),
    /// Measure the speed of single parts of the store.
    #[command(subcommand)]
    Bench(bench::Bench),
}

impl Command {
    /// Runs the command.
    pub fn run<'a>(self, session: &'a mut Session<'_>) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let done = match self {
                Command::Put(put) => put.run(session).await,
                Command::Get(get) => get.run(session).await,
                Command::Cp(cp) => cp.run(session).await,
                Command::Sync(sync) => sync.run(session).await,
                Command::Mv(mv) => mv.run(session).await,
                Command::Du(du) => du.run(session).await,
                Command::Share(share) => share.run(session).await,
                Command::Undo(undo) => undo.run(session).await,
                Command::Disk(disk) => disk.run(session).await,
                Command::Import(import) => import.run(session).await,
                Command::Mirror(mirror) => mirror.run(session).await,
                Command::Backup(backup) => backup.run(session).await,
                Command::Restore(restore) => restore.run(session).await,
                Command::Snapshot(snapshot) => snapshot.run(session).await,
                Command::Watch(watch) => watch.run(session).await,
                Command::Target(webhooks) => webhooks.run(session).await,
                Command::Ls(ls) => ls.run(session).await,
                Command::Stat(stat) => stat.run(session).await,
                Command::Tag(tag) => tag.run(session).await,
                Command::Rm(rm) => rm.run(session).await,
                Command::Mb(mb) => mb.run(session).await,
                Command::Rb(rb) => rb.run(session).await,
                Command::Sign(sign) => sign.run(session),
                Command::Cluster(cluster) => cluster.run(session).await,
                Command::Ready(ready) => ready.run(session).await,
                Command::Node(node) => node.run(session).await,
                Command::Dns(dns) => dns.run(session).await,
                Command::Usage(usage) => usage.run(session).await,
                Command::Bucket(bucket) => bucket.run(session).await,
                Command::Urlkey(urlkey) => urlkey.run(session).await,
                Command::Kms(kms) => kms.run(session).await,
                Command::Keys(keys) => keys.run(session).await,
                Command::Account(account) => account.run(session).await,
                Command::User(user) => user.run(session).await,
                Command::Oidc(oidc) => oidc.run(session).await,
                Command::Apply(apply) => apply.run(session).await,
                Command::Compare(compare) => compare.run(session).await,
                Command::Heartbeat => cluster::diagnostics::heartbeat(session).await,
                Command::Role => cluster::diagnostics::role(session).await,
                Command::Inspect(inspect) => inspect.run(session).await,
                Command::Status(status) => status.run(session).await,
                Command::Events(events) => events.run(session).await,
                Command::Login(login) => login.run(session).await,
                Command::Logout => session::login::logout(session),
                Command::Whoami => session::login::whoami(session).await,
                Command::Trace(trace) => trace.run(session).await,
                Command::Why(why) => why.run(session).await,
                Command::Doctor(doctor) => doctor.run(session).await,
                Command::Metrics(metrics) => metrics.run(session).await,
                Command::Ui => cluster::ui::run(session).await,
                Command::Repair {
                    verb: Some(verb), ..
                } => verb.run(session).await,
                Command::Repair { verb: None, go } | Command::Rebalance(go) => {
                    go.repair(session).await
                }
                Command::Gc(go) => go.run(session).await,
                Command::Auto => cluster::go_commands::auto(session).await,
                Command::AntiEntropy(verb) => verb.run(session).await,
                Command::Meta(recovery::meta::Meta::Restore(restore)) if restore.has_target() => {
                    backup::metadata::restore(session, &restore).await
                }
                Command::Meta(meta) => meta.run(session).await,
                Command::Fsck(fsck) => fsck.run(session).await,
                Command::Recover(recover) => recover.run(session).await,
                Command::Migrate(migrate) => migrate.run(session),
                Command::PlacementSim(simulation) => simulation.run(session).await,
                Command::Bench(bench) => bench.run(session).await,
            };
            match done {
                Ok(()) => Ok(()),
                Err(error) => Err(identities::built_in_key::explain(session, error).await),
            }
        })
    }
}

/// Commands for coordinators.
#[derive(Subcommand)]
pub enum Coord {
    /// Prepare an empty directory so that its coordinator initializes a group alone, without
    /// waiting for others.
    #[command(after_help = "Example: kvfs coord init --data-dir coord-data --self-url a:9000")]
    Init {
        /// The directory (COORD_DATA_DIR).
        #[arg(long)]
        data_dir: PathBuf,
        /// Address at which other coordinators will reach it (COORD_SELF_URL).
        #[arg(long)]
        self_url: String,
    },
    /// The coordinators of a group: list, add, promote, remove, replace.
    #[command(subcommand)]
    Members(cluster::members::Members),
}

impl Coord {
    /// Runs the command.
    pub fn run<'a>(self, session: &'a mut Session<'_>) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self {
                Coord::Init { data_dir, self_url } => recovery::offline::init(
                    session,
                    &data_dir,
                    &recovery::offline::host_port(&self_url),
                ),
                Coord::Members(members) => members.run(session).await,
            }
        })
    }
}
