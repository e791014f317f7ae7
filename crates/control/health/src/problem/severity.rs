//! The severity, the code and the subject of each problem. Programs rely on the codes and subjects.

use admin_api::repair::{DataState, Reason};
use admin_api::status::data_health::HealthCode;
use admin_api::status::finding::StatusFinding;
use admin_api::status::warning::WarningCode;
use domain::failure_forecast::UploadProblem;

use super::{Problem, ReaderFault};

/// What a problem means for the status, and its code there.
pub(crate) enum Severity {
    /// The data has this state at best. A problem of the gateway has no code.
    Data(Option<Reason>, DataState),
    /// The problem changes the verdict or what clients can do, or it explains a warning.
    Condition(StatusFinding),
    /// An operator is needed. The step of the problem can become the next step of the status.
    Warning(WarningCode),
    /// The problem is only shown. It changes no verdict, next step or exit code.
    Note,
    /// Only `kvfs doctor` looks for the problem. `--check` fails if it is a warning.
    Doctor {
        code: &'static str,
        is_warning: bool,
    },
}

impl Problem {
    #[expect(clippy::too_many_lines, reason = "a table with a row for each problem")]
    pub(crate) fn severity(&self) -> Severity {
        use DataState::{Checking, Reduced, Unreadable};
        use Severity::{Condition, Note, Warning};
        use WarningCode as Code;

        let data = |reason, state| Severity::Data(Some(reason), state);
        let doctor = |code, is_warning| Severity::Doctor { code, is_warning };
        match self {
            Self::Unreadable(_) => data(Reason::Unreadable, Unreadable),
            Self::MayBeUnreadable => data(Reason::MayBeUnreadable, Unreadable),
            Self::Critical { .. } => data(Reason::Critical, Reduced),
            Self::Reduced(_) => data(Reason::Reduced, Reduced),
            Self::TooFewDisks(_) => data(Reason::TooFewNodes, Reduced),
            Self::Unreachable(_) => data(Reason::Unreachable, Reduced),
            Self::HalfUnreachable => data(Reason::HalfUnreachable, Reduced),
            Self::Outdated => data(Reason::Outdated, Reduced),
            Self::Unplanned => data(Reason::Unplanned, Checking),
            Self::InventoryUnchecked(_) => data(Reason::InventoryUnchecked, Checking),
            Self::InventoryCheckFailed(_) => data(Reason::InventoryCheckFailed, Checking),
            Self::OnHold { .. } => data(Reason::OnHold, Checking),
            Self::OtherCluster(_) => data(Reason::OtherCluster, Checking),
            Self::KeyLocked { .. } => Severity::Data(None, Unreadable),
            Self::OnlyAtSource(_) => data(Reason::OnlyAtSource, Checking),
            Self::LostAtSource(_) => data(Reason::LostAtSource, Unreadable),

            Self::UploadsFail(problem) => Condition(match *problem {
                UploadProblem::MetadataFull => StatusFinding::MetadataFull,
                UploadProblem::TooFewDisks { needed, available } => {
                    StatusFinding::TooFewDisksForUploads { needed, available }
                }
                UploadProblem::DisksFull => StatusFinding::DisksFull,
            }),
            Self::NoServerReady => Condition(StatusFinding::NoServerReady),
            &Self::TooFewVoters { voters, wanted } => {
                Condition(StatusFinding::TooFewVoters { voters, wanted })
            }
            Self::ServerSilent(server) => Condition(StatusFinding::ServerSilent {
                server: server.clone(),
            }),
            Self::TooFewDisksForBackups => Condition(StatusFinding::TooFewDisksForBackups),

            Self::CoordinatorDown { .. } => Warning(Code::CoordinatorDown),
            Self::CoordinatorDiffers(_) => Warning(Code::CoordinatorDiffers),
            Self::CoordinatorFull { .. } => Warning(Code::CoordinatorFull),
            Self::LogReplicaDegraded { .. } => Warning(Code::LogReplicaDegraded),
            Self::BackupFails(_) => Warning(Code::BackupFails),
            Self::BackupOutdated => Warning(Code::BackupOutdated),
            Self::SecretUnconfirmed => Warning(Code::SecretUnconfirmed),
            Self::RestoreFails(_) => Warning(Code::RestoreFails),
            Self::ChangesLeftOut { .. } => Warning(Code::ChangesLeftOut),
            Self::ChangesLost { .. } => Warning(Code::ChangesLost),
            Self::NearLimit(_) | Self::WillOutgrow { .. } => Warning(Code::NearLimit),
            Self::DataRestoreNeeded(_) => Warning(Code::DataRestoreNeeded),
            Self::SitesDiverge { .. } | Self::RulesPaused { .. } => Warning(Code::RulesPaused),
            Self::OffsiteBehind { .. } => Warning(Code::OffsiteBehind),
            Self::BucketsMerged(_) => Warning(Code::BucketsMerged),
            Self::Move(problem) => Warning(problem.fault.code()),
            Self::HistoryNearMaxBytes { .. }
            | Self::HistoryFillsDisks { .. }
            | Self::HistoryNearMaxChanges { .. }
            | Self::Reader {
                fault: ReaderFault::SnapshotLost,
                ..
            } => Warning(Code::HistoryFull),
            Self::Reader { .. } => Warning(Code::ReaderBehind),
            Self::DiskFull(_) => Warning(Code::NodeFull),
            Self::DrainWaits { .. } => Warning(Code::DrainWaits),
            Self::RepairWaits(_) => Warning(Code::RepairWaits),
            Self::DiskFailed { .. } | Self::DiskUnreadable { .. } => Warning(Code::DiskFailed),
            Self::DiskChanged { .. }
            | Self::DiskUnregistered { .. }
            | Self::DiskNotMounted { .. }
            | Self::DiskSuperseded { .. }
            | Self::DiskRefused { .. } => Warning(Code::DiskUnused),
            Self::SharedHost { .. } | Self::ServerInSeveralDomains { .. } => {
                Warning(Code::SharedHost)
            }
            Self::SharedDevices { .. }
            | Self::SchemeMisfit { .. }
            | Self::OldStripesMisfit { .. } => Warning(Code::SchemeMisfit),
            Self::PoorSpread(_) => Warning(Code::PoorSpread),
            Self::ServerDown { .. } | Self::LinkBroken(_) => Warning(Code::ServerDown),
            Self::ServerUnready { .. } => Warning(Code::ServerUnready),
            Self::ClockSkew { .. } => Warning(Code::ClockSkew),
            Self::ServerConflict { .. } => Warning(Code::ServerConflict),
            Self::StartWouldFail { .. } => Warning(Code::StartWouldFail),
            Self::ServerSetting { .. }
            | Self::SettingIgnored { .. }
            | Self::NoJoinList(_)
            | Self::WeakSecret => Warning(Code::ServerSettings),
            Self::KeyLost(_) | Self::MasterKeyGivenUp { .. } => Warning(Code::KeyLost),
            Self::MasterKeyDiffers { .. } => Warning(Code::MasterKeyDiffers),
            Self::BuiltInKeyRemoved | Self::BuiltInKeyDisabled(_) => Warning(Code::BuiltInKey),
            Self::ReportedWarning(warning) => Warning(warning.code),

            Self::BeyondSupportedSize(_)
            | Self::BucketsWithoutMirror { .. }
            | Self::DiskAddsNoSpace { .. }
            | Self::SlowDisk(_)
            | Self::SlowLink(_)
            | Self::StartNote { .. }
            | Self::ReportedNote(_) => Note,

            Self::DataAtRisk(summary) => {
                let is_intended =
                    [HealthCode::Unprotected, HealthCode::Moving].contains(&summary.code);
                doctor("data", !is_intended)
            }
            Self::SettingsNotChecked(_) | Self::BucketsNotChecked(_) => doctor("not-checked", true),
            Self::CertificateExpires { .. } => doctor("certificate-expires", true),
            Self::OidcPlainHttp { .. } => doctor("oidc-plain-http", true),
            Self::BucketPublic { is_writable, .. } => doctor("bucket-public", *is_writable),
            Self::NoOffsiteBackup => doctor("no-backup", false),
            Self::AccessKeyExpires { .. } => doctor("key-expires", false),
            Self::DefaultPassword { .. } => doctor("default-password", false),
            Self::BucketNotRestorable { .. } => doctor("bucket-not-restorable", false),
            Self::RewriteFreesSpace { .. } => doctor("rewrite-frees-space", false),
            Self::LessParityThanMinio { .. } => doctor("less-parity-than-minio", false),
            Self::DenyIneffective { .. } => doctor("deny-ineffective", false),
            Self::AddressAsText { .. } => doctor("address-as-text", false),
            Self::ExpiryNotReplicated { .. } => doctor("expiry-not-replicated", false),
            Self::MultipartNotNotified { .. } => doctor("multipart-not-notified", false),
            Self::ErrorPageSlash { .. } => doctor("error-page-slash", false),
        }
    }

    /// Returns the address or the name of what a warning is about. It is empty if the problem
    /// concerns the whole store.
    pub(crate) fn subject(&self) -> String {
        match self {
            Self::CoordinatorDown { address, .. }
            | Self::CoordinatorDiffers(address)
            | Self::CoordinatorFull { address, .. }
            | Self::DiskFull(address)
            | Self::DrainWaits { disk: address, .. } => address.encode(),
            Self::DiskFailed { disk, .. }
            | Self::DiskChanged { disk, .. }
            | Self::DiskUnregistered { disk, .. } => disk.address(),
            Self::ChangesLost { server, .. }
            | Self::DiskNotMounted { server, .. }
            | Self::DiskUnreadable { server, .. }
            | Self::DiskSuperseded { server, .. }
            | Self::DiskRefused { server, .. }
            | Self::ServerInSeveralDomains { server, .. }
            | Self::ServerDown { server, .. }
            | Self::ServerUnready { server, .. }
            | Self::ClockSkew { server, .. }
            | Self::WillOutgrow { server, .. }
            | Self::StartWouldFail { server, .. }
            | Self::ServerSetting { server, .. }
            | Self::NoJoinList(server)
            | Self::MasterKeyGivenUp { server, .. }
            | Self::MasterKeyDiffers { server, .. }
            | Self::SettingsNotChecked(server)
            | Self::SettingIgnored { server, .. }
            | Self::CertificateExpires { server, .. } => server.clone(),
            Self::HistoryNearMaxBytes { bucket, .. }
            | Self::HistoryFillsDisks { bucket, .. }
            | Self::HistoryNearMaxChanges { bucket, .. }
            | Self::Reader { bucket, .. }
            | Self::BucketPublic { bucket, .. }
            | Self::BucketNotRestorable { bucket, .. }
            | Self::ExpiryNotReplicated { bucket, .. }
            | Self::MultipartNotNotified { bucket, .. }
            | Self::ErrorPageSlash { bucket, .. } => bucket.clone(),
            Self::OffsiteBehind { name, .. }
            | Self::SharedHost { host: name, .. }
            | Self::SharedDevices {
                redundancy: name, ..
            }
            | Self::ServerConflict { address: name, .. }
            | Self::KeyLost(name)
            | Self::AccessKeyExpires { id: name, .. }
            | Self::DefaultPassword { id: name, .. }
            | Self::OidcPlainHttp { issuer: name, .. }
            | Self::DenyIneffective { policy: name, .. }
            | Self::AddressAsText { policy: name, .. } => name.clone(),
            Self::SchemeMisfit { scheme, .. } | Self::OldStripesMisfit { scheme, .. } => {
                scheme.to_string()
            }
            Self::BucketsMerged(merge) => merge.first_source.clone(),
            Self::Move(problem) => problem.buckets.first().cloned().unwrap_or_default(),
            Self::LinkBroken(servers) => servers.join(","),
            Self::ReportedWarning(warning) => warning.subject.clone(),
            _ => String::new(),
        }
    }
}
