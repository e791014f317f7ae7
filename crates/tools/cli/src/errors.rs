//! Errors of commands: advice, and exit codes.

mod stored_files;

use admin_api::caller::AdminPermission;
use admin_api::repair::DataState;
use admin_api::{AdminCode, AdminError, AdminErrorKind};
use bootstrap::settings::SettingsError;
use bootstrap::text::variable;
use client::{ErrorCode, NativeError, TlsProblem};
use consensus::{ConsensusError, RestoreError};
use fsck::Verdict;
use http::StatusCode;
use transfer::TransferError;

/// There is no key for signing URLs of the native API.
#[derive(Debug)]
pub(crate) struct NoKey;

impl std::fmt::Display for NoKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "no URL key: set EDGE_URLKEY_SECRET, or run this where `kvfs server` keeps kvfs-data",
        )
    }
}

impl std::error::Error for NoKey {}

/// There is no access key for the S3 API.
#[derive(Debug, thiserror::Error)]
#[error("no access key: run `kvfs login URL`, or set KVFS_SECRET_ACCESS_KEY")]
pub(crate) struct NoAccessKey;

/// No store was given, and there is none in this directory.
#[derive(Debug)]
pub(crate) struct NoStore;

impl std::fmt::Display for NoStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no store is named, and none runs in this directory")
    }
}

impl std::error::Error for NoStore {}

/// There is nowhere to save a newly generated secret, so its key would be unusable.
#[derive(Debug)]
pub(crate) struct NowhereToKeep;

impl std::fmt::Display for NowhereToKeep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "there is no client file in which to save the new secret: pass --secret-file FILE, \
             and kvfs generates that file if it does not exist",
        )
    }
}

impl std::error::Error for NowhereToKeep {}

/// A time on the command line cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct WrongTime(pub String);

/// The arguments do not fit together.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct WrongUsage(pub String);

/// An argument names something that does not exist.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotFound(pub String);

/// A store lacks replicas or objects.
#[derive(Debug, thiserror::Error)]
#[error("{}", match .0 {
    Verdict::Unreadable => "some objects cannot be read",
    Verdict::Moving => "some objects are only at the source of a move",
    _ => "some replicas or shards are missing",
})]
pub(crate) struct Incomplete(pub Verdict);

impl Incomplete {
    /// Returns the exit code.
    pub fn exit_code(&self) -> u8 {
        match self.0 {
            Verdict::Complete => 0,
            Verdict::Moving | Verdict::Reduced => 10,
            Verdict::Unreadable => 11,
        }
    }
}

/// This store differs from the source of an import, or from the target of a mirror.
#[derive(Debug, thiserror::Error)]
#[error("the stores still have {} {}", .0, match .0 {
    1 => "difference",
    _ => "differences",
})]
pub(crate) struct DifferentCopies(pub u64);

/// The reason why two sites do not count as equal. Its number is the exit code.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum NotEqual {
    #[error("the sites differ")]
    Different = 10,
    #[error("the sites could not be compared completely")]
    Incomplete = 12,
}

/// A restore could not restore this number of objects, and has left them as they are.
#[derive(Debug, thiserror::Error)]
#[error("{} {} not restored", .0, match .0 {
    1 => "object was",
    _ => "objects were",
})]
pub(crate) struct NotRestored(pub usize);

/// A restore of the metadata lacks the newest changes, although the data nodes list backups of
/// them.
#[derive(Debug, thiserror::Error)]
#[error("the newest changes on the nodes could not be read, and were not restored")]
pub(crate) struct ChangesDropped;

/// The data of a running store is not known to be safe.
#[derive(Debug, thiserror::Error)]
#[error("{}", match .0 {
    DataState::Unreadable => "some objects cannot be read",
    DataState::Reduced => "copies are missing",
    _ => "not everything was compared yet",
})]
pub(crate) struct NotSafe(pub DataState);

impl NotSafe {
    /// Returns the exit code.
    pub fn exit_code(&self) -> u8 {
        match self.0 {
            DataState::Safe => 0,
            DataState::Reduced => 10,
            DataState::Unreadable => 11,
            DataState::Checking => 12,
        }
    }
}

/// No data is missing, but the store has only one disk.
#[derive(Debug, thiserror::Error)]
#[error("the store has only one disk, so its data has no redundancy")]
pub(crate) struct Unprotected;

/// No data is missing, but a move has not fetched all bytes from the other store yet.
#[derive(Debug, thiserror::Error)]
#[error("some objects are only at the source of a move")]
pub(crate) struct StillMoving;

/// The reason why servers must not stop. Its number is the exit code.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum MustNotStop {
    #[error("writes would fail if a server stopped now")]
    Writes = 10,
    #[error("reads would fail if a server stopped now")]
    Reads = 11,
    #[error("a stop is not known to be safe")]
    Unknown = 12,
}

/// A problem that was found in a backup at another site. Its number is the exit code.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum BackupFault {
    #[error(
        "the target is damaged; the next backup run replaces lost packs as far as the store still \
         has their data, and `kvfs backup forget` gives up a restore point that stays damaged"
    )]
    Damaged,
    #[error(
        "the restore is unfinished, because some disks of its restore point are down; bring them \
         back, and run `kvfs backup fill` again"
    )]
    DisksDown,
    #[error("not all objects can be restored from the target")]
    Lost,
}

/// Makes a permission error recommend the policy `KvfsOperator` instead of the read-only
/// `KvfsMonitor`. Use it for a read that prepares a change. With `KvfsMonitor`, the user would pass
/// the read, only to be refused the change.
pub(crate) fn needing_operator(error: impl Into<anyhow::Error>) -> anyhow::Error {
    match error.into().downcast() {
        Ok(AdminError::Coded(AdminCode::NeedsMonitor, _)) => {
            let holders = AdminPermission::Operate.holders();
            AdminError::Refused(format!("this key may not do that: use {holders}")).into()
        }
        Ok(other) => other.into(),
        Err(other) => other,
    }
}

/// Returns advice for an error, if there is any.
pub fn hint(error: &anyhow::Error) -> Option<String> {
    if (error.is::<NoStore>() || error.is::<NoAccessKey>() || error.is::<NoKey>())
        && let Some(advice) = crate::package::hint(!error.is::<NoStore>())
    {
        return Some(advice);
    }
    if error.is::<NoStore>() {
        return Some(
            "sign in to one with `kvfs login URL`, start one here with `kvfs server`, or name one \
             with --endpoint HOST:PORT or --client FILE. If a new server waits for its cluster, \
             `kvfs ready --endpoint 127.0.0.1:9000` says why"
                .into(),
        );
    }

    if error.is::<NoAccessKey>() || code_of(error) == Some(&ErrorCode::MissingAuthenticationToken) {
        return variable("AWS_WEB_IDENTITY_TOKEN_FILE").map(|_| {
            "kvfs does not sign in with AWS_WEB_IDENTITY_TOKEN_FILE; exchange the token with `aws \
             sts assume-role-with-web-identity`, and pass the credentials to `kvfs login`"
                .into()
        });
    }
    if let Some(advice) = stored_files::hint(error) {
        return Some(advice);
    }
    // A TLS problem in a response concerns a connection of the server, and not of this command.
    if let Some(problem) = TlsProblem::parse_reported(&format!("{error:#}"))
        && !is_refusal(error)
    {
        let advice = match problem {
            TlsProblem::UnknownCa => {
                "name a private CA with `kvfs login --ca FILE`, or in KVFS_TLS_CA"
            }
            TlsProblem::UnknownOutsideCa => return None,
            TlsProblem::NoTls => "if the store has no certificate, write http:// in its address",
        };
        return Some(advice.into());
    }
    if is_missing_bucket(error) {
        return Some("`kvfs ls` lists the buckets, and `kvfs mb NAME` creates one".into());
    }

    let start = "is the store running? `kvfs server` starts one in this directory";
    let native = match error.downcast_ref() {
        Some(TransferError::Gateway(native)) => Some(&**native),
        Some(TransferError::Broken {
            is_own_store: true, ..
        }) => {
            return Some(start.into());
        }
        _ => error.downcast_ref::<NativeError>(),
    };
    match native {
        Some(NativeError::Unreachable { .. }) => Some(start.into()),
        Some(NativeError::Refused {
            status: StatusCode::UNAUTHORIZED,
            ..
        }) => Some(
            "this store does not know the URL key in the client file or in EDGE_URLKEY_SECRET; \
             check that the key and the address belong to the same store"
                .into(),
        ),
        _ => None,
    }
}

/// Returns the exit code for an error, as documented in `--help`.
pub fn exit_code(error: &anyhow::Error) -> u8 {
    if error.is::<SettingsError>()
        || error.is::<NowhereToKeep>()
        || error.is::<NoStore>()
        || error.is::<NoKey>()
        || error.is::<NoAccessKey>()
        || error.is::<WrongTime>()
        || error.is::<WrongUsage>()
        || error.is::<domain::id::ParseError>()
    {
        return 2;
    }

    if error.is::<NotFound>() {
        return 3;
    }
    if let Some(incomplete) = error.downcast_ref::<Incomplete>() {
        return incomplete.exit_code();
    }
    if error.is::<DifferentCopies>() || error.is::<NotRestored>() || error.is::<ChangesDropped>() {
        return 10;
    }
    if is_token_refused(error) {
        return 4;
    }
    if let Some(failed) = error.downcast_ref::<TransferError>() {
        let other = failed.status().map_or(1, of_status);
        return if failed.is_transient() { 5 } else { other };
    }
    if let Some(objection) = error.downcast_ref::<MustNotStop>() {
        return *objection as u8;
    }
    if let Some(reason) = error.downcast_ref::<NotEqual>() {
        return *reason as u8;
    }
    if let Some(fault) = error.downcast_ref::<BackupFault>() {
        return match fault {
            BackupFault::Damaged | BackupFault::DisksDown => 10,
            BackupFault::Lost => 11,
        };
    }
    if error.is::<Unprotected>() {
        return 10;
    }
    if error.is::<StillMoving>() {
        return 12;
    }
    if let Some(not_safe) = error.downcast_ref::<NotSafe>() {
        return not_safe.exit_code();
    }
    if let Some(ConsensusError::Poisoned { .. } | ConsensusError::Damaged { .. }) =
        error.downcast_ref()
    {
        return platform::poison::EXIT_POISONED;
    }
    match error.downcast_ref::<RestoreError>() {
        Some(RestoreError::Directory(
            ConsensusError::Poisoned { .. } | ConsensusError::Damaged { .. },
        )) => {
            return platform::poison::EXIT_POISONED;
        }
        Some(RestoreError::DirectoryNotEmpty { .. }) => return 4,
        _ => {}
    }

    match error.downcast_ref::<NativeError>() {
        Some(NativeError::Unreachable { .. } | NativeError::Broken { .. }) => return 5,
        Some(NativeError::Refused { status, .. }) => return of_status(*status),
        None => {}
    }

    let refusal = match error.downcast_ref() {
        Some(recovery::RecoveryError::Request(refusal)) => Some(refusal),
        _ => error.downcast_ref::<AdminError>(),
    };
    match refusal.map(AdminError::kind) {
        Some(AdminErrorKind::NotFound) => 3,
        Some(AdminErrorKind::Invalid) => 2,
        Some(AdminErrorKind::Conflict | AdminErrorKind::Refused) => 4,
        Some(AdminErrorKind::Unavailable) => 5,
        None => 1,
    }
}

/// Returns whether a store has received a request, and refused it.
fn is_refusal(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(AdminError::kind);
    code_of(error).is_some() || kind.is_some_and(|kind| kind != AdminErrorKind::Unavailable)
}

/// Returns whether S3 has refused a session token. Its status, 400, does not show that.
fn is_token_refused(error: &anyhow::Error) -> bool {
    matches!(
        code_of(error),
        Some(ErrorCode::InvalidToken | ErrorCode::ExpiredToken)
    )
}

/// Returns whether a command had no credentials, or the store has refused them.
pub(crate) fn lacks_credentials(error: &anyhow::Error) -> bool {
    error.is::<NoAccessKey>() || error.is::<NoKey>() || exit_code(error) == 4
}

/// Returns whether the store could not serve a request, as opposed to refusing it.
pub(crate) fn is_unavailable(error: &anyhow::Error) -> bool {
    exit_code(error) == 5
}

pub(crate) fn is_missing_bucket(error: &anyhow::Error) -> bool {
    code_of(error) == Some(&ErrorCode::NoSuchBucket)
}

/// Returns the S3 error code of a refusal that a retry would not change.
fn code_of(error: &anyhow::Error) -> Option<&ErrorCode> {
    match error.downcast_ref::<TransferError>() {
        // A transfer renews expired credentials, so another attempt may succeed.
        Some(failed) if failed.is_transient() => None,
        Some(TransferError::Refused { code, .. }) => Some(code),
        Some(TransferError::Gateway(native)) => native.code(),
        _ => error
            .downcast_ref::<NativeError>()
            .and_then(NativeError::code),
    }
}

fn of_status(status: StatusCode) -> u8 {
    match status {
        StatusCode::NOT_FOUND | StatusCode::GONE => 3,
        StatusCode::UNAUTHORIZED
        | StatusCode::FORBIDDEN
        | StatusCode::CONFLICT
        | StatusCode::PRECONDITION_FAILED => 4,
        status if status.is_server_error() => 5,
        _ => 1,
    }
}
