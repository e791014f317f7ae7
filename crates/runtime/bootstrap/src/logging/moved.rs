//! Keeps the log filters of operators working when modules move.
//!
//! A *directive* of a filter, such as `s3::iam=debug`, applies to every module whose path begins
//! with its *target*, and the longest such target wins. For example, `s3=debug` does not match
//! `iam::directory`, which was `s3::iam::directory`. So this module adds `iam::directory=debug`.

use tracing::level_filters::LevelFilter;

/// Former and current paths of the modules that log. A row also covers the submodules that have
/// moved along.
#[rustfmt::skip]
const MOVED: &[(&str, &str)] = &[
    ("api::invariant",                       "platform::invariant"),
    ("consensus::legacy",                    "consensus::migration"),
    ("consensus::log::old",                  "consensus::migration::old_log"),
    ("consensus::raft::rollback",            "consensus::raft::regression"),
    ("consensus::tables::audit_log",         "consensus::tables::change_log"),
    ("coord::backups::rehearsal",            "coord::backups::restore_test"),
    ("coord::repair::audit",                 "coord::repair::inventory_check"),
    ("coord::tails",                         "coord::log_replicas"),
    ("dn::stamp",                            "dn::disk_header"),
    ("dn::tail",                             "dn::log_replica"),
    ("kvfs::commands::processes",            "kvfs::roles::processes"),
    ("kvfs::commands::up",                   "kvfs::roles::up"),
    ("kvfs::gateway_admin",                  "admin"),
    ("kvfs::legacy",                         "kvfs::roles"),
    ("kvfs::processes",                      "kvfs::roles::processes"),
    ("kvfs::settings::go_settings",          "kvfs::roles::go_settings"),
    ("kvfs::tls",                            "kvfs::settings::tls"),
    ("membership::book",                     "membership::address_book"),
    ("objects::put::room",                   "objects::put::reservation"),
    ("s3::cluster",                          "s3::store"),
    ("s3::front",                            "s3::service"),
    ("s3::iam::declared_logins",             "iam::oidc::declared_logins"),
    ("s3::iam::directory",                   "iam::directory"),
    ("s3::iam::oidc",                        "iam::oidc"),
    ("s3::iam::refusal",                     "iam::claims::refusal"),
    ("s3::iam::sign_on",                     "iam::oidc::sign_on"),
    ("server::cluster::admission::newcomer", "server::start::admission::newcomer"),
    ("server::cluster::admission::sponsor",  "server::start::admission::sponsor"),
    ("server::cluster::credentials",         "server::secrets::credentials"),
    ("server::cluster::generation",          "server::recovery::generation"),
    ("server::cluster::growth",              "server::status::growth"),
    ("server::cluster::inspection",          "server::identity::inspection"),
    ("server::cluster::minio_drives",        "server::disks::minio_drives"),
    ("server::cluster::next_metadata",       "server::recovery::next_metadata"),
    ("server::cluster::next_start",          "server::status::next_start"),
    ("server::cluster::ports",               "server::process::ports"),
    ("server::cluster::promise",             "server::recovery::promise"),
    ("server::cluster::recovery",            "recovery::running"),
    ("server::cluster::recovery::phases",    "recovery::running::steps"),
    ("server::cluster::recovery::proof",     "server::recovery::proof"),
    ("server::cluster::recovery::restore",   "recovery::running::jobs"),
    ("server::cluster::recovery::switch",    "recovery::running::host"),
    ("server::cluster::redundancy",          "server::disks::redundancy"),
    ("server::cluster::refill",              "server::admin::refill"),
    ("server::cluster::registration",        "server::disks::registration"),
    ("server::cluster::regression",          "server::recovery::regression"),
    ("server::cluster::report",              "server::status::report"),
    ("server::cluster::rollback",            "server::recovery::regression"),
    ("server::cluster::root_key",            "server::secrets::root_key"),
    ("server::cluster::saved_changes",       "server::recovery::saved_changes"),
    ("server::cluster::secret_copies",       "server::secrets::secret_copies"),
    ("server::cluster::seed",                "server::secrets::seed"),
    ("server::cluster::start",               "server::start::sockets"),
    ("server::cluster::store",               "server::start::store"),
    ("server::cluster::unsaved",             "server::recovery::unsaved"),
    ("server::cluster::voting",              "server::peers::voting"),
    ("server::cluster::watcher",             "server::disks::watcher"),
    ("server::coordinator_mode",             "server::process::coordinator_mode"),
    ("server::disks",                        "server::process::data_nodes"),
    ("server::fixed",                        "server::roles"),
    ("server::gateway",                      "admin"),
    ("server::legacy",                       "server::roles"),
    ("servers",                              "membership"),
    ("transfer::replication",                "replication"),
];

/// Paths that named a module with log lines of its own, before other modules moved below them. As
/// targets, they do not select those other modules. With `::` at their end, they do.
const NEW_PARENTS: [&str; 2] = ["server::disks", "server::process"];

/// Each role once had a module of its own, such as `kvfs::dn_role`, and these shared modules have
/// replaced them. A log filter that names the old module also applies to these.
const OF_ALL_ROLES: [&str; 4] = [
    "server::",
    "kvfs::roles",
    "kvfs::commands",
    "kvfs::settings",
];

/// A directive of a filter. Its target is empty if it sets the default level.
#[derive(Clone, Copy)]
struct Directive<'a> {
    target: &'a str,
    level: &'a str,
}

impl<'a> Directive<'a> {
    fn parse(text: &'a str) -> Self {
        let (target, level) = match text.split_once('=') {
            Some(both) => both,
            None if text.parse::<LevelFilter>().is_ok() => ("", text),
            None => (text, "trace"),
        };
        Self { target, level }
    }

    /// Returns whether one of the target and `path` begins with the other. The default level
    /// concerns no particular path.
    fn concerns(&self, path: &str) -> bool {
        !self.target.is_empty() && (path.starts_with(self.target) || self.target.starts_with(path))
    }
}

/// Returns the directives that give each moved module the level that `filter` gives to its former
/// path. Of two directives with the same target, the later one wins.
pub(super) fn directives(filter: &str, role: &str) -> Vec<String> {
    let texts = filter.split(',').map(str::trim);
    let given = Vec::from_iter(texts.filter(|text| !text.is_empty()).map(Directive::parse));
    let mut all = for_shared_modules(&given, role);
    let mut added = Vec::from_iter(
        all.iter()
            .map(|one| format!("{}={}", one.target, one.level)),
    );
    all.extend(given);

    // Each further directive slows the log down a little, and most filters name no moved module.
    let is_concerned = |path: &str| all.iter().any(|directive| directive.concerns(path));
    if !(MOVED.iter()).any(|(former, current)| is_concerned(former) || is_concerned(current)) {
        return added;
    }

    // Every moved module gets a directive of its own, so that its new parents cannot decide its
    // level. A module that the filter does not match at all stays silent.
    all.insert(
        0,
        Directive {
            target: "",
            level: "off",
        },
    );
    all.sort_by_key(|directive| directive.target.len());
    for Directive { target, level } in all {
        for (former, current) in MOVED {
            let is_current = current.starts_with(target) && !NEW_PARENTS.contains(&target);
            if let Some(submodule) = target.strip_prefix(former) {
                added.push(format!("{current}{submodule}={level}"));
            } else if former.starts_with(target) || is_current {
                added.push(format!("{current}={level}"));
            }
        }
    }
    added
}

/// Repeats the directives that concern the former module of `role` for [`OF_ALL_ROLES`].
fn for_shared_modules<'a>(given: &[Directive<'a>], role: &str) -> Vec<Directive<'a>> {
    let former = match role {
        "server" | "up" => format!("kvfs::{role}"),
        _ => format!("kvfs::{role}_role"),
    };
    let of_role = given.iter().filter(|directive| directive.concerns(&former));
    of_role
        .flat_map(|&Directive { level, .. }| OF_ALL_ROLES.map(|target| Directive { target, level }))
        .collect()
}
