//! The step that solves each problem.

use admin_api::status::warning::Step;
use bootstrap::sizes::human;
use domain::Scheme;
use domain::hold::HoldCause;

use super::deployment::Deployment;
use super::moves;
use crate::problem::{Conflict, Misfit, Problem, Resource};
use crate::remedy::Remedy;

/// Returns the step for a problem. There is none if the problem ends by itself, if its sentence has
/// the advice, or if the next step of the whole status deals with it.
#[expect(clippy::too_many_lines, reason = "a table with a row for each problem")]
#[rustfmt::skip]
pub(crate) fn step(problem: &Problem, deployment: &Deployment) -> Option<Step> {
    Some(match problem {
        Problem::DiskFailed { step, .. }
        | Problem::DiskChanged { step, .. }
        | Problem::DiskUnregistered { step, .. }
        | Problem::DiskNotMounted { step, .. }
        | Problem::DiskUnreadable { step, .. }
        | Problem::ServerDown { step, .. }
        | Problem::ServerUnready { step, .. }
        | Problem::BucketPublic { step, .. } => step.clone(),
        Problem::ReportedWarning(warning) => warning.next.clone()?,

        // The metadata and its backups.
        Problem::CoordinatorDiffers(_) => Step::by_hand(
            "save a copy of every data directory before you change anything, and test the memory \
             and the disk of this machine",
        ),
        Problem::CoordinatorFull { .. } => {
            Step::by_hand("free some space on the file system of its data directory")
        }
        Problem::BackupFails(_) => Step::by_hand(
            "make sure that the disks are up and have free space, because a recovery needs this \
             copy of the metadata. kvfs tries again by itself",
        ),
        Problem::SecretUnconfirmed => Step::in_parts(
            "save the cluster secret, in three steps.",
            &[
                "On a server, run `kvfs cluster secret` to print it.",
                "Store it on another machine, for example in a password manager.",
                "Run `kvfs cluster secret --confirm`",
            ],
            &Remedy::ShowSecret.to_string(),
        ),
        Problem::RestoreFails(_) => Step::by_hand(
            "keep all data directories, and make sure that all disks are up. kvfs repeats the test \
             by itself",
        ),
        Problem::ChangesLeftOut { index, hold, needs_data_restore, .. } => {
            Remedy::RecoverEntry(*index).after(way_to_omitted_changes(hold, *needs_data_restore))
        }
        Problem::ChangesLost { server, file, is_readable, was_only_voter } => {
            saved_changes(server, file, *is_readable, *was_only_voter)
        }

        // Other sites.
        Problem::DataRestoreNeeded(remedy) => Step::by_hand(format!(
            "start all servers, and run `{remedy}` on one of them to finish the restore"
        )),
        Problem::SitesDiverge { .. } => Step::by_hand(format!(
            "if you are only testing the restore, leave the store paused. To return the other \
             sites to the restore point too, run `{}`. To take their later changes and deletes \
             instead, run `{}`. After either, this store gives up its own data from after the \
             restore point",
            Remedy::KeepRollback,
            Remedy::CatchUp
        )),
        &Problem::RulesPaused { is_rollback, .. } => {
            let action = if is_rollback {
                "delete all data from after the restore point permanently with"
            } else {
                "run"
            };
            Remedy::ResumeStore { is_rollback }.after(format!(
                "leave them paused if you are only testing the restore. Otherwise check that the \
                 rules will not delete objects that you need, and {action}"
            ))
        }
        Problem::OffsiteBehind { .. } => Step::by_hand(
            "the loss of this site could lose recent changes, so read the output of `kvfs backup \
             run` at the other site",
        ),

        // Moves from other stores.
        Problem::Move(problem) => moves::problems::step(problem),

        // Histories.
        Problem::HistoryNearMaxBytes { .. } => {
            Step::by_hand("raise its --max-bytes with `kvfs bucket history`")
        }
        Problem::HistoryFillsDisks { .. } => Step::by_hand(
            "add a disk, or give the history a lower --keep or --max-bytes with `kvfs bucket \
             history`",
        ),

        // Disks.
        Problem::DiskFull(_) => Step::by_hand(
            "add a disk to the same server, or delete objects or other files to free some space",
        ),
        Problem::DiskSuperseded { server, path, .. } => Step::by_hand(format!(
            "keep this disk while any object is unreadable, because it may have the missing data. \
             To use it as a new disk, erase {path}, and restart {server}"
        )),

        // The redundancy.
        Problem::SharedHost { first_disk, domain, .. } => {
            let (address, domain) = (first_disk.encode(), domain.clone());
            match deployment {
                Deployment::Roles => Remedy::RelabelNode { address, domain }
                    .after("give them one failure domain, with DN_DOMAIN or as with"),
                Deployment::Servers(_) => Remedy::RelabelDisk { disk: address, domain }
                    .after("give them one failure domain, as with"),
            }
        }
        Problem::ServerInSeveralDomains { relabel, .. } => {
            relabel.after("give all of its disks the same failure domain, for example with")
        }
        Problem::SharedDevices { .. } => Step::by_hand(
            "number the devices, and give each disk its number: `kvfs disk relabel SERVER:PATH \
             --domain device_1`",
        ),
        Problem::SchemeMisfit { scheme, misfit } => scheme_misfit(*scheme, misfit),
        Problem::OldStripesMisfit { lacking_bytes: 0, .. } => Remedy::RewriteBuckets.after(
            "add servers, or store the objects again with the current redundancy. This warning \
             then stays until garbage collection has released the old stripes. To store them \
             again, run",
        ),
        Problem::OldStripesMisfit { lacking_bytes, .. } => Step::by_hand(format!(
            "add servers or disks. A rewrite has no room for {} of objects",
            human(*lacking_bytes)
        )),
        Problem::PoorSpread(_) => {
            Step::by_hand("wait while kvfs moves them, and add a disk to any server that is full")
        }

        // Servers.
        Problem::LinkBroken(_) => Step::by_hand("check the network between them, and its MTU"),
        Problem::ClockSkew { .. } => {
            Step::by_hand("synchronize the clocks of all servers with NTP")
        }
        Problem::ServerConflict { address, conflict, .. } => server_conflict(address, conflict),
        Problem::WillOutgrow { resource, bytes, .. } => Step::by_hand(format!(
            "before that happens, give the server at least {} GiB more {}",
            bytes.div_ceil(1 << 30),
            if *resource == Resource::Memory { "memory" } else { "space" }
        )),
        Problem::StartWouldFail { server, is_fatal: true, .. } => {
            Step::by_hand(format!("correct this before {server} stops"))
        }
        Problem::StartWouldFail { .. } => {
            Step::by_hand("correct this soon, or a later start of the server will fail")
        }

        // Keys.
        Problem::MasterKeyDiffers { .. } => Step::by_hand(
            "give all servers one file with the keys of both, and restart them one at a time",
        ),
        Problem::BuiltInKeyRemoved => Remedy::RotateCredentials.after(
            "to get a new key, which briefly restarts all servers and also replaces the admin \
             token and the URL keys, run on a server",
        ),
        Problem::BuiltInKeyDisabled(id) => Remedy::EnableKey(id.clone()).after(format!(
            "if the key has leaked, replace it with `{}` on a server. Otherwise run",
            Remedy::RotateCredentials
        )),

        // The checks of `kvfs doctor`.
        Problem::DataAtRisk(summary) => {
            summary.advice.clone().map(Step::by_hand).or_else(|| summary.next.clone())?
        }
        Problem::NoOffsiteBackup => {
            Remedy::ShowBackupHelp.after("to learn how to set up a backup, run")
        }
        Problem::SettingsNotChecked(_) | Problem::BucketsNotChecked(_) => {
            Remedy::ShowStatus.after("for the cause and the next step, run")
        }
        Problem::SettingIgnored { .. } => {
            Step::by_hand("correct or remove the setting, and restart the server")
        }
        Problem::CertificateExpires { .. } => {
            Step::by_hand("replace the files in KVFS_TLS_DIR. No restart is needed")
        }
        Problem::AccessKeyExpires { user, is_shell_safe: true, .. } => {
            Remedy::CreateUserKey(user.clone())
                .after("if the user still needs access, create a new key with")
        }
        // The settings replace only the root key.
        Problem::DefaultPassword { is_root: true, .. } => Step::by_hand(
            "set KVFS_ROOT_USER and KVFS_ROOT_PASSWORD, or their MINIO_ forms, to values of your \
             own, and restart the servers",
        ),
        Problem::DefaultPassword { .. } => Step::by_hand(
            "give its clients a new key with `kvfs keys create`, and then remove this key with \
             `kvfs keys remove`",
        ),
        Problem::OidcPlainHttp { is_discovery_plain: true, .. } => Step::by_hand(
            "give the provider a certificate, and use its https URL in `kvfs oidc add` or in \
             MINIO_IDENTITY_OPENID_CONFIG_URL",
        ),
        Problem::OidcPlainHttp { .. } => Step::by_hand(
            "let the provider list only https endpoints, and then repeat `kvfs oidc add` without \
             --allow-http",
        ),
        Problem::BucketNotRestorable { bucket, is_shell_safe } => {
            let argument = if *is_shell_safe { bucket.as_str() } else { "BUCKET" };
            Remedy::KeepHistory(argument.into())
                .after("to be able to undo the changes of the last seven days, run")
        }
        Problem::RewriteFreesSpace { needs_auto: true, .. } => {
            Remedy::SetRedundancy("auto".into())
                .after("before the rewrite, choose erasure coding with")
        }
        Problem::RewriteFreesSpace { .. } => Remedy::RewriteBuckets.after(
            "a rewrite stores the objects again with the current redundancy, so earlier backup \
             files of the metadata can no longer restore them. If you need none of those files, \
             run",
        ),
        Problem::LessParityThanMinio { setting: Some(setting), .. } => {
            Remedy::SetRedundancy(setting.clone()).after(
                "more parity needs more space, and reaches the existing objects only with a \
                 rewrite of their buckets. To give it to new objects, run",
            )
        }
        Problem::LessParityThanMinio { .. } => {
            Step::by_hand("add drives, so that all servers have equally many")
        }
        Problem::DenyIneffective { .. } => {
            Step::by_hand("correct the policy, and test it with `kvfs user check`")
        }
        Problem::AddressAsText { .. } => Step::by_hand(
            "check that the statement matches the intended clients, and write it with IpAddress or \
             NotIpAddress",
        ),
        Problem::ExpiryNotReplicated { .. } => Step::by_hand(
            "unless they should stay, make sure that the target has its own lifecycle rule",
        ),
        Problem::MultipartNotNotified { .. } => {
            Step::by_hand("unless that is intended, give the rule the event s3:ObjectCreated:*")
        }
        Problem::ErrorPageSlash { .. } => Step::by_hand(
            "unless the object's key has that slash too, repeat `kvfs bucket website --error` \
             without it",
        ),
        _ => return None,
    })
}

/// Returns the words before the command that brings back the changes that a restore has left out.
fn way_to_omitted_changes(hold: &HoldCause, needs_data_restore: bool) -> &'static str {
    if needs_data_restore && matches!(hold, HoldCause::BackupRestore { .. }) {
        "`kvfs backup fill` says how to finish the rollback; only to undo it, run"
    } else if hold.is_point_restore() {
        "`kvfs cluster resume` gives them up once the restore is complete; only to undo the \
         rollback, run"
    } else {
        "to restore them, give this option to `kvfs meta restore`, or on a server run"
    }
}

fn saved_changes(server: &str, file: &str, is_readable: bool, was_only_voter: bool) -> Step {
    let saved = format!("{server} has saved these changes in {file}");
    if !is_readable {
        Step::by_hand(format!(
            "{saved}, but cannot read that file. Check its disk and its permissions. To give the \
             changes up for good, move the file away"
        ))
    } else if was_only_voter {
        Remedy::PlanRecovery.after(format!(
            "{saved}. Do not choose that history, because it sets the whole store back. Upload the \
             objects that you still need, and then end this warning with `kvfs cluster recover \
             --history current`. To list the objects, run"
        ))
    } else {
        Remedy::Recover.after(format!(
            "{saved}. To bring them back, or to see both histories if you have to choose one, run"
        ))
    }
}

fn scheme_misfit(scheme: Scheme, misfit: &Misfit) -> Step {
    let parity = scheme.parity().max(1);
    let hardware = match misfit {
        Misfit::TooFewDisks => "add disks".into(),
        Misfit::OverloadedDomains(_) => format!(
            "use {} servers or other failure domains with {parity} disks each",
            scheme.shards().div_ceil(parity)
        ),
    };
    Step::by_hand(format!(
        "{hardware}, or choose another erasure coding scheme"
    ))
}

fn server_conflict(address: &str, conflict: &Conflict) -> Step {
    Step::by_hand(match conflict {
        Conflict::Stopped(choice) => return choice.clone(),
        Conflict::OtherCluster | Conflict::Clone => format!("stop the server at {address}"),
        Conflict::AwaitsRestore => {
            "if that server is not meant for a drill, start it without KVFS_AWAIT_RESTORE, so that \
             it joins this store"
                .into()
        }
        Conflict::Restored(generation) => format!(
            "after a drill, stop the server at {address}. If the restored store has replaced this \
             one, copy out the objects that it lacks, and then run `{}` here, which gives up all \
             changes after the restore point",
            Remedy::ChooseGeneration(*generation)
        ),
        Conflict::Recovered => format!(
            "stop the server at {address}. To use that machine in this store, first erase its data \
             directory and its disks"
        ),
        Conflict::IgnoresRecovery(generation) => format!(
            "after a drill, stop this store. Otherwise run `{}` on that server, which gives up its \
             changes",
            Remedy::ChooseGeneration(*generation)
        ),
    })
}
