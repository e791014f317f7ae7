//! The sentence for each problem. `remedies` has the step that follows it.

use std::fmt;

use bootstrap::sizes::human;
use domain::member::{Address, DiskId, DiskNames};
use domain::plural::{counted, counted_as};
use domain::timestamp::rfc3339;

use super::deployment::Deployment;
use super::phrases::{
    awaited_disks, built_in_key, coordinator, disk_fault, move_blocker, process, reader_fault,
    rewrite_gain, server_conflict,
};
use super::remedies::step;
use super::{latency, moves};
use crate::problem::{
    Absence, BackupFault, DiskContent, Merge, Misfit, OffsiteFault, Problem, Resource,
};
use crate::remedy::Remedy;

/// The sentence of [`Problem::WeakSecret`], which a starting server prints too.
pub const WEAK_SECRET: &str = "the cluster secret is easy to guess, and gives all permissions: \
    change it to the output of `openssl rand -hex 32`, with the current one in \
    KVFS_OLD_CLUSTER_SECRET";

/// Writes the sentence and its step, with the names and commands for servers.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let deployment = Deployment::Servers(DiskNames::default());
        f.write_str(&sentence(self, &deployment))?;
        match step(self, &deployment) {
            Some(step) => write!(f, ": {}", step.text),
            None => Ok(()),
        }
    }
}

/// Returns the sentence for a problem, with the names that suit the deployment.
#[expect(clippy::too_many_lines, reason = "a table with a row for each problem")]
#[rustfmt::skip]
pub(crate) fn sentence(problem: &Problem, deployment: &Deployment) -> String {
    let name = |address: &Address| deployment.name(&address.encode());
    let disk_name = |disk: &DiskId| deployment.name(&disk.address());
    // Servers need other commands than the separate roles, and get them in the next step.
    let with_advice_for_roles = |text: &str, advice: &str| match deployment {
        Deployment::Roles => format!("{text}: {advice}"),
        Deployment::Servers(_) => text.to_string(),
    };
    match problem {
        // The stored data.
        Problem::Unreadable(units) => {
            format!("{} cannot be read right now", counted(units, "chunk"))
        }
        Problem::MayBeUnreadable => {
            "so many disks are not responding that all copies of a chunk can be on them".into()
        }
        Problem::Critical { units, by_one_disk: true } => {
            format!("the next disk failure can destroy {}", counted(units, "chunk"))
        }
        Problem::Critical { units, by_one_disk: false } => format!(
            "the loss of a server or failure domain can destroy {}",
            counted(units, "chunk")
        ),
        Problem::Reduced(units) => format!(
            "{} fewer copies or shards than desired",
            counted_as(units, "chunk has", "chunks have")
        ),
        Problem::TooFewDisks(units) => with_advice_for_roles(
            &format!("{} should have more copies than there are disks", counted(units, "chunk")),
            "add a node",
        ),
        Problem::Unreachable(files) => {
            format!("{files} copies or shards are on disks that do not respond")
        }
        Problem::HalfUnreachable => with_advice_for_roles(
            "half of the disks do not respond, which is too many for an automatic rebuild",
            "if a node is gone for good, run `kvfs node lose ADDR`",
        ),
        Problem::Outdated => "a disk was used with newer metadata than the store has now".into(),
        Problem::Unplanned => {
            "the disks have changed, and kvfs is working out where each copy belongs".into()
        }
        Problem::InventoryUnchecked(disks) => {
            let disks = disks.iter().map(|(disk, listed)| match listed {
                Some(percent) => format!("{} ({percent} % listed)", name(disk)),
                None => name(disk),
            });
            format!(
                "the files of {} were not compared with the metadata since the last start",
                Vec::from_iter(disks).join(", ")
            )
        }
        Problem::InventoryCheckFailed(disks) => {
            let errors = disks.iter().map(|(disk, error)| format!("{}: {error}", name(disk)));
            format!(
                "some files could not be compared with the metadata: {}",
                Vec::from_iter(errors).join("; ")
            )
        }
        Problem::OnHold { hold, needs_data_restore } => {
            format!("deletes are on hold: {}", deployment.hold(hold, *needs_data_restore))
        }
        Problem::OtherCluster(disks) => format!(
            "the directories of {} belong to another cluster: this may be the wrong metadata",
            Vec::from_iter(disks.iter().map(name)).join(", ")
        ),
        Problem::KeyLocked { key, error } => {
            format!("this gateway cannot decrypt the key {key}: {error}")
        }
        Problem::OnlyAtSource(remote) => format!(
            "{} only at the source of a move ({})",
            counted_as(remote.count, "object is", "objects are"),
            human(remote.bytes)
        ),
        Problem::LostAtSource(objects) => format!(
            "the source of a move lacks {} that kvfs has not fetched",
            counted(objects, "object")
        ),

        // The availability of the store.
        Problem::UploadsFail(problem) => problem.to_string(),
        Problem::NoServerReady => "no remaining server is ready for clients".into(),
        Problem::TooFewVoters { voters, wanted } => format!(
            "all objects are complete, but the metadata has only {voters} of {wanted} voters so far"
        ),
        Problem::ServerSilent(server) => {
            format!("no data is known to be lost, but server {server} has not been heard from")
        }

        // The metadata and its backups.
        Problem::CoordinatorDown { address, absence: Absence::Regressed(reason) } => format!(
            "{} is not participating: {}",
            coordinator(address),
            deployment.regression(reason)
        ),
        Problem::CoordinatorDown { address, absence: Absence::Silent(time) } => format!(
            "{} has not responded for {} s: start it, or read its log",
            coordinator(address),
            time.as_secs()
        ),
        Problem::CoordinatorDiffers(address) => format!(
            "{} has different metadata from another member, so one of the copies is damaged",
            coordinator(address)
        ),
        Problem::CoordinatorFull { address, refuses_uploads } => format!(
            "{} has a full disk under its data directory, and {}",
            coordinator(address),
            if *refuses_uploads { "refuses uploads" } else { "will stop when no space is left" }
        ),
        Problem::LogReplicaDegraded { is_on_disks, error } => format!(
            "the newest changes are only {}, so one failure there could lose them: {error}. kvfs \
             copies them again as soon as another disk is up and has free space",
            if *is_on_disks { "on one server" } else { "in the data directory" }
        ),
        Problem::BackupFails(BackupFault::Failed(error)) => {
            format!("the last backup of the metadata failed: {error}")
        }
        Problem::BackupFails(BackupFault::Damaged) => {
            "a part of the internal copy of the metadata is lost, and kvfs is writing a new copy"
                .into()
        }
        Problem::BackupFails(BackupFault::Overdue(age)) => {
            format!("the metadata was not backed up for {} hours", age.as_secs() / 3600)
        }
        Problem::TooFewDisksForBackups => {
            "too few disks are up for a backup of the metadata".into()
        }
        Problem::BackupOutdated => {
            "the internal copy of the metadata is from before a change of a secret or key, and is \
             being replaced: keep the old secret until this warning is gone"
                .into()
        }
        Problem::SecretUnconfirmed => {
            "a restore needs the cluster secret, and you have not confirmed that you keep a copy \
             of it"
                .into()
        }
        Problem::RestoreFails(error) => format!(
            "a restore test of the metadata has failed, so a real recovery might fail too ({error})"
        ),
        Problem::ChangesLeftOut { index, written_ms, .. } => format!(
            "the last restore left out changes that the disks still have, up to entry {index} of \
             {}",
            rfc3339(*written_ms)
        ),
        Problem::ChangesLost { server, was_only_voter: true, .. } => format!(
            "{server} was rolled back to a copy in which it was the only voter, and may have \
             accepted changes alone, which the cluster lacks"
        ),
        Problem::ChangesLost { .. } => {
            "the cluster has lost acknowledged changes, because a server was rolled back to an old \
             copy"
                .into()
        }
        Problem::NearLimit(text)
        | Problem::BeyondSupportedSize(text)
        | Problem::ReportedNote(text) => text.clone(),

        // Capacity.
        Problem::DiskAddsNoSpace { disk, next_server } => format!(
            "disk {} adds no usable space, because each object is spread over several servers, and \
             the others fill up first. Server {next_server} needs the next disk",
            disk_name(disk)
        ),

        // Slow parts.
        Problem::SlowDisk(slow) => latency::slow_disk(&disk_name(&slow.disk), &slow.delay),
        Problem::SlowLink(link) => latency::slow_link(link),

        // Other sites.
        Problem::DataRestoreNeeded(Remedy::ContinueRestore(record)) if record.is_file => {
            "the store was rolled back to a backup file, and its disks have not been compared with \
             that metadata yet"
                .into()
        }
        Problem::DataRestoreNeeded(_) => {
            "the store was restored from another site, and lacks its chunks, which are the \
             contents of the objects"
                .into()
        }
        Problem::SitesDiverge { was_rolled_back } => format!(
            "{}, so it accepts no changes from other sites, and its notifications, replication and \
             lifecycle rules are paused",
            if *was_rolled_back { "the store was rolled back" } else { "the store was restored" }
        ),
        // Another site may have begun to replicate to this store only after the restore point.
        Problem::RulesPaused { suspends_replicas, .. } => format!(
            "notifications and lifecycle rules are paused since the restore{}",
            if *suspends_replicas { ", and so is any replication to this store" } else { "" }
        ),
        Problem::OffsiteBehind { name, fault: OffsiteFault::Failed(error) } => {
            format!("the backup {name} reports a problem ({})", deployment.stored_error(error))
        }
        Problem::OffsiteBehind { name, fault: OffsiteFault::NoPoint(hours) } => {
            format!("the backup {name} has had no complete restore point for {hours} h")
        }
        Problem::OffsiteBehind { name, fault: OffsiteFault::NoCheck(hours) } => {
            format!("the backup {name} has passed no check for {hours} h")
        }
        Problem::BucketsMerged(Merge { target, sources, .. }) => format!(
            "the buckets {sources} are replicated into the same bucket at the target {target}, \
             where their objects can replace each other: give each bucket a destination of its own"
        ),
        Problem::BucketsWithoutMirror { without, all, is_exact } => format!(
            "no mirror copies {}{without} of the {all} buckets",
            if *is_exact { "" } else { "up to " }
        ),

        // Moves from other stores.
        Problem::Move(problem) => moves::problems::sentence(problem),

        // Histories and the readers of feeds.
        Problem::HistoryNearMaxBytes { bucket, kept_bytes, max_bytes } => format!(
            "the history of bucket {bucket} keeps {kept_bytes} bytes, and refuses overwrites and \
             deletes at {max_bytes} bytes"
        ),
        Problem::HistoryFillsDisks { bucket, kept_bytes } => format!(
            "the history of bucket {bucket} keeps {kept_bytes} bytes, and histories take more \
             space on the disks than is still free"
        ),
        Problem::HistoryNearMaxChanges { bucket, changes, max_changes, is_strict } => format!(
            "the history of bucket {bucket} has {changes} changes, and {} at {max_changes}: raise \
             its --max-changes with `kvfs bucket history`",
            if *is_strict { "refuses changes" } else { "loses its oldest ones" }
        ),
        Problem::Reader { bucket, kind, name, fault, error } => {
            let cause = error.as_ref().map(|error| format!(": {}", deployment.stored_error(error)));
            let state = reader_fault(*fault) + &cause.unwrap_or_default();
            format!("the {kind} {name} of bucket {bucket} {state}")
        }

        // Disks.
        Problem::DiskFull(disk) => format!("disk {} is full and accepts no new data", name(disk)),
        Problem::DrainWaits { disk, blocker } => {
            format!("the drain of {} is waiting: {}", name(disk), move_blocker(blocker, deployment))
        }
        Problem::RepairWaits(disks) => {
            format!("repairs are waiting: {}", awaited_disks(disks, deployment))
        }
        Problem::DiskFailed { disk, condition: Some(condition), error, .. } => {
            format!("disk {} {}", disk_name(disk), disk_fault(*condition, error.as_deref()))
        }
        Problem::DiskFailed { disk, .. } => format!("disk {} is missing", disk_name(disk)),
        Problem::DiskChanged { disk, content, .. } => {
            let state = match content {
                DiskContent::Stale => "was rolled back or given up",
                DiskContent::NotMounted => "is empty or not mounted",
                DiskContent::Empty => "is empty or new",
            };
            format!("{} {state}, and is not used", disk_name(disk))
        }
        Problem::DiskUnregistered { disk, path, .. } => {
            format!("{} is empty, in the place of a removed disk", disk.name_at(path))
        }
        Problem::DiskNotMounted { server, evidence, .. } => format!("{server}:{evidence}"),
        Problem::DiskUnreadable { server, path, condition, error, .. } => {
            format!("disk {server}:{path} {}", disk_fault(*condition, error.as_deref()))
        }
        Problem::DiskSuperseded { server, path, successor } => {
            format!("{server}:{path} has the disk that {successor} has replaced, and is not used")
        }
        Problem::DiskRefused { server, path, error } => {
            format!("{server}:{path} cannot be accepted, and may be read-only or faulty: {error}")
        }

        // The redundancy.
        Problem::SharedHost { host, .. } => format!(
            "the disks on {host} can hold several copies of a chunk, so the loss of this machine \
             can lose data"
        ),
        Problem::ServerInSeveralDomains { server, .. } => format!(
            "the disks of {server} are in several failure domains, so its loss can destroy objects"
        ),
        Problem::SharedDevices { disks, devices, redundancy } => format!(
            "{disks} disks are on {devices} devices, so with {redundancy}, the loss of one device \
             can destroy objects"
        ),
        Problem::SchemeMisfit { scheme, misfit: Misfit::TooFewDisks } => format!(
            "erasure coding with {scheme} needs {} disks, so its objects are stored as full \
             copies, which take more space",
            scheme.shards()
        ),
        Problem::SchemeMisfit { scheme, misfit: Misfit::OverloadedDomains(domains) } => format!(
            "with {scheme}, the loss of {} makes large objects unreadable",
            domains.join(" or ")
        ),
        Problem::OldStripesMisfit { scheme, .. } => format!(
            "older objects are erasure-coded as {scheme}, for which the store now has too few \
             disks or servers, so one failure can make them unreadable"
        ),
        Problem::PoorSpread(units) => format!(
            "{units} chunks or stripes would not survive the loss of one server, until they have \
             moved"
        ),

        // Servers.
        Problem::ServerDown { server, has_timed_out: true, .. } => format!(
            "server {server} does not respond in time (if it is running, check the network and its \
             MTU)"
        ),
        Problem::ServerDown { server, .. } => format!("server {server} does not respond"),
        Problem::LinkBroken([one, other]) => format!(
            "the servers {one} and {other} do not respond to each other in time, so requests can \
             be slow or fail"
        ),
        Problem::ServerUnready { server, reason, .. } => {
            format!("server {server} is not ready for clients ({reason})")
        }
        Problem::ClockSkew { server, reference, skew_ms, is_ahead } => format!(
            "the clock of {server} is {} min {} that of {reference}, and S3 refuses clients whose \
             clocks differ by 15 min",
            (skew_ms + 30_000) / 60_000,
            if *is_ahead { "ahead of" } else { "behind" }
        ),
        Problem::ServerConflict { server, address, conflict } => {
            server_conflict(server, address, conflict)
        }
        Problem::WillOutgrow { server, resource: Resource::DataDirectory, .. } => format!(
            "as the disks fill, the metadata will outgrow the data directory of server {server}"
        ),
        Problem::WillOutgrow { server, resource: Resource::Memory, .. } => format!(
            "as the disks fill, the indexes of the disks will outgrow the memory of server {server}"
        ),
        Problem::StartWouldFail { server, error, is_fatal } => format!(
            "server {server} {} ({error})",
            if *is_fatal { "could not start again" } else { "needs attention" }
        ),
        Problem::ServerSetting { server, text }
        | Problem::StartNote { server, text }
        | Problem::SettingIgnored { server, text } => format!("{}: {text}", process(server)),
        Problem::NoJoinList(server) => format!(
            "server {server}: it has no --join, so it would create a second store if it lost its \
             directories: give all servers the same list of servers in --join"
        ),
        Problem::ReportedWarning(warning) => warning.problem().into(),

        // Keys.
        Problem::WeakSecret => WEAK_SECRET.into(),
        Problem::KeyLost(key) => format!(
            "objects that were encrypted with {key} cannot be read: the store was recovered \
             without its secret. If you find that secret, start the servers with it in \
             KVFS_OLD_CLUSTER_SECRET"
        ),
        Problem::MasterKeyGivenUp { server, versions, example } => format!(
            "{server} cannot read the objects of {versions} key versions, such as {example}: their \
             master key was given up. If you find it, add it to the master key file"
        ),
        Problem::MasterKeyDiffers { server, owner } => format!(
            "{server} lacks the master key of {owner}, so it could not read objects that are \
             encrypted with that key"
        ),
        Problem::BuiltInKeyRemoved => built_in_key("was removed"),
        Problem::BuiltInKeyDisabled(_) => built_in_key("is disabled"),

        // The checks of `kvfs doctor`.
        Problem::DataAtRisk(summary) => {
            format!("{}: {}", summary.code.name(), summary.data.join("; "))
        }
        Problem::NoOffsiteBackup => {
            "the store has no backup at another site, so a fire or a theft could destroy all of \
             its data"
                .into()
        }
        Problem::SettingsNotChecked(server) => {
            format!("the settings of server {server} were not checked, because it does not respond")
        }
        Problem::BucketsNotChecked(error) => format!("the buckets were not checked: {error}"),
        Problem::CertificateExpires { server, at_ms, has_expired } => format!(
            "the certificate of {} {} at {}, and clients refuse an expired certificate",
            process(server),
            if *has_expired { "expired" } else { "expires" },
            rfc3339(*at_ms)
        ),
        Problem::AccessKeyExpires { id, user, at, .. } => {
            format!("the key {id} of {user} expires at {at}")
        }
        Problem::DefaultPassword { id, .. } => {
            format!("the access key {id} has the password that everybody knows")
        }
        Problem::OidcPlainHttp { address, is_discovery_plain: true, .. } => format!(
            "the servers reach the OIDC provider at {address} over plain HTTP, so anybody who can \
             change that traffic can sign in as any person"
        ),
        Problem::OidcPlainHttp { address, .. } => format!(
            "the discovery document of the OIDC provider at {address} lists an endpoint with plain \
             HTTP, so anybody who can change that traffic can sign in as any person"
        ),
        Problem::BucketPublic { bucket, access, .. } => {
            format!("bucket {bucket} is public: {access}")
        }
        Problem::BucketNotRestorable { bucket, .. } => {
            format!("a delete or an overwrite in bucket {bucket} cannot be undone")
        }
        Problem::RewriteFreesSpace { freed_bytes, stored_bytes, growth_bytes, .. } => {
            rewrite_gain(*freed_bytes, *stored_bytes, *growth_bytes)
        }
        Problem::LessParityThanMinio { disks, disks_of_minio, .. } => format!(
            "this store survives fewer lost drives than MinIO would with the same settings: \
             {disks} instead of {disks_of_minio}"
        ),
        Problem::DenyIneffective { policy, reason } => {
            format!("{policy} has a Deny that protects less than it seems to: {reason}")
        }
        Problem::AddressAsText { policy, statement } => format!(
            "{statement} of {policy} compares aws:SourceIp as text, and the address of an IPv4 \
             client never begins with ::ffff:"
        ),
        Problem::ExpiryNotReplicated { bucket, targets } => format!(
            "the objects that expire in bucket {bucket} stay at the target {}",
            targets.join(" and at the target ")
        ),
        Problem::MultipartNotNotified { bucket, target } => format!(
            "bucket {bucket} notifies {target} of puts, but not of multipart uploads, which \
             clients use for large files"
        ),
        Problem::ErrorPageSlash { bucket, key } => {
            format!("the error page {key} of the website {bucket} begins with a slash")
        }
    }
}
