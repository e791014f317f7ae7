//! Tells a running server whether its next start would get its secrets, keys and certificates.
//!
//! A starting server records here which files and services it has used. Each check reads the files
//! again, and asks Vault again. It skips pipes, and files that only root can read after the server
//! has dropped root privileges. It cannot see the variables and arguments of the next start, and
//! assumes that they stay the same.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::keys::NewAccessKey;
use anyhow::{Context, Result, anyhow, bail, ensure};
use bootstrap::key_files::is_stream;
use bootstrap::settings::Sources;
use bootstrap::tls::{ClientFiles, ClientTls, ServerTls};
use bootstrap::{Secret, SystemClock, text};
use domain::secret::{ROOT_KEY_ID_FORM, is_root_key_id, refuse_placeholder};
use domain::timestamp::rfc3339;
use objects::encryption::MasterKeys;
use platform::Clock;
use server::config::{StartCheck, StartProblem};
use tokio::sync::{Semaphore, oneshot};

use super::tls::files_in;
use super::vault::VaultKeys;

/// The timeout of a whole check, and the part of it that Vault may take. They are short, because
/// `kvfs doctor` waits for the result.
const WITHIN: Duration = Duration::from_millis(4800);
const VAULT_WITHIN: Duration = Duration::from_secs(4);

/// Maximum time before a certificate's expiry at which the warning begins, as in `kvfs doctor`.
const NOTICE_S: u64 = 21 * 86_400;

/// Limits the number of checking threads. While a file system hangs, each check leaves one blocked
/// thread behind. The number is a guess.
static THREADS: Semaphore = Semaphore::const_new(16);

/// The files and services that a start has used.
#[derive(Clone, Default)]
pub struct Inputs {
    /// Whether the start has read its files as root, and then become another user.
    pub has_dropped_root: bool,
    files: Vec<InputFile>,
    vault: Option<Arc<VaultKeys>>,
}

/// The kind of a file. Keys and secrets come with the value that is in use.
#[derive(Clone)]
pub enum Content {
    MasterKeys(MasterKeys),
    /// A master key in MinIO's format, `NAME:KEY`.
    MinioKey(String),
    Secret(String),
    TlsDirectory,
    Authorities,
    Settings,
    Text,
}

impl Inputs {
    /// Notes a file that `setting` names.
    pub fn add(&mut self, setting: &str, path: &Path, content: Content) {
        if !is_stream(path) {
            self.files.push(InputFile {
                setting: setting.into(),
                path: path.into(),
                content,
            });
        }
    }

    pub(super) fn add_vault(&mut self, keys: Arc<VaultKeys>) {
        self.vault = (!keys.vault.reads_stream()).then_some(keys);
    }

    /// Runs all checks in a thread of their own, because any read can hang.
    async fn check_in_thread(&self) -> Result<Vec<StartProblem>> {
        let permit = THREADS.acquire().await?;
        let (sender, receiver) = oneshot::channel();
        let inputs = self.clone();
        std::thread::Builder::new().spawn(move || {
            // Sending fails if the caller has already timed out.
            sender.send(inputs.check()).ok();
            drop(permit);
        })?;
        Ok(receiver.await?)
    }

    fn check(&self) -> Vec<StartProblem> {
        let mut problems = Vec::new();
        for file in self.files.iter().filter(|file| self.can_check(file)) {
            let subject = format!("{} ({})", file.setting, file.path.display());
            problems.extend(problem(&subject, file.check()));
        }
        if let Some(keys) = &self.vault
            && !keys.vault.reads_stream()
        {
            problems.extend(problem("the master key from Vault", check_vault(keys)));
        }
        problems
    }

    fn can_check(&self, file: &InputFile) -> bool {
        let is_denied = || {
            File::open(&file.path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
        };
        !(is_stream(&file.path) || (self.has_dropped_root && is_denied()))
    }
}

#[async_trait::async_trait]
impl StartCheck for Inputs {
    async fn problems(&self) -> Vec<StartProblem> {
        if self.files.is_empty() && self.vault.is_none() {
            return Vec::new();
        }
        let checked = tokio::time::timeout(WITHIN, self.check_in_thread()).await;
        match checked.context("reading them takes too long") {
            Ok(Ok(problems)) => problems,
            Ok(Err(error)) | Err(error) => {
                Vec::from_iter(problem("the keys, secrets and certificates", Err(error)))
            }
        }
    }
}

/// The result of checking one input: an error if a start would fail, and otherwise an optional
/// warning.
type Outcome = Result<Option<String>>;

fn problem(subject: &str, outcome: Outcome) -> Option<StartProblem> {
    let is_fatal = outcome.is_err();
    let text = outcome.unwrap_or_else(|error| Some(format!("{error:#}")))?;
    Some(StartProblem {
        text: format!("{subject}: {text}"),
        is_fatal,
    })
}

#[derive(Clone)]
struct InputFile {
    setting: String,
    path: PathBuf,
    content: Content,
}

impl InputFile {
    fn check(&self) -> Outcome {
        let path = self.path.as_path();
        match &self.content {
            Content::MasterKeys(used) => check_keys(used, &cli::read_master_keys(path)?)?,
            Content::MinioKey(used) => {
                let line = text::read(path)?;
                let key = text::trimmed(&line).split_once(':').map(|(_, key)| key);
                ensure!(key == Some(used.as_str()), "{LOST_KEY}");
            }
            Content::Secret(used) => {
                let found = text::read(path)?;
                if text::trimmed(&found) != used.as_str() {
                    return check_new_secret(&self.setting, text::trimmed(&found));
                }
            }
            Content::TlsDirectory => return check_certificate(path),
            Content::Authorities => {
                ClientTls::open(ClientFiles {
                    ca: path.into(),
                    pair: None,
                })?;
            }
            Content::Settings => {
                // Discard the parser's error, because it quotes a line that could contain a secret.
                let is_valid = Sources::new().with_file(&text::read(path)?).is_ok();
                ensure!(is_valid, "it is invalid; see `kvfs config show server`");
            }
            Content::Text => {
                text::read(path)?;
            }
        }
        Ok(None)
    }
}

const LOST_KEY: &str = "the file no longer has the master key that is in use; put it back";

/// Fails if the next start would lack the master key that is in use. Only the first key must stay,
/// because the last step of a rotation removes the others.
fn check_keys(used: &MasterKeys, found: &MasterKeys) -> Result<()> {
    if let Some(first) = used.all().next() {
        ensure!(found.all().any(|key| key == first), "{LOST_KEY}");
    }
    Ok(())
}

fn check_new_secret(setting: &str, value: &str) -> Outcome {
    match setting {
        "KVFS_ROOT_USER_FILE" | "MINIO_ROOT_USER_FILE" | "MINIO_ACCESS_KEY_FILE" => {
            ensure!(is_root_key_id(value), "expected {ROOT_KEY_ID_FORM}");
        }
        "KVFS_ROOT_PASSWORD_FILE" | "MINIO_ROOT_PASSWORD_FILE" | "MINIO_SECRET_KEY_FILE" => {
            let key = NewAccessKey {
                id: "root".into(),
                secret: value.into(),
                user: iam::ADMIN.into(),
            };
            if let Some(problem) = key.problem() {
                bail!("expected a password: {problem}");
            }
            if let Err(why) = refuse_placeholder(value) {
                return Ok(Some(why.to_string()));
            }
        }
        _ => {
            Secret::new(value)?;
        }
    }
    // Only warn about a changed cluster secret. Replacing the file is also the first step of a
    // planned rotation.
    let advice = "it has changed, so the next start needs KVFS_OLD_CLUSTER_SECRET";
    Ok((setting == "KVFS_CLUSTER_SECRET_FILE").then(|| advice.to_string()))
}

fn check_certificate(directory: &Path) -> Outcome {
    let files = files_in(directory).map_err(|expected| anyhow!("expected {expected}"))?;
    if is_stream(&files.pair.cert) || is_stream(&files.pair.key) {
        return Ok(None);
    }
    let tls = ServerTls::open(files)?;
    let now_s = SystemClock::new().wall_ms() / 1000;
    let begin_s = tls.begins_s().unwrap_or_default();
    let end_s = tls
        .expires_s()
        .filter(|end_s| is_due(begin_s..*end_s, now_s));
    Ok(end_s.map(|end_s| {
        let verb = if end_s < now_s { "expired" } else { "expires" };
        format!("the certificate {verb} at {}", rfc3339(end_s * 1000))
    }))
}

/// Returns whether a certificate's expiry deserves a warning. Tools renew a certificate when a
/// third of its lifetime is left. So the warning begins only in the last fifth, when that renewal
/// is overdue.
fn is_due(valid_s: std::ops::Range<u64>, now_s: u64) -> bool {
    let lifetime_s = valid_s.end.saturating_sub(valid_s.start);
    now_s + NOTICE_S.min(lifetime_s / 5) > valid_s.end
}

fn check_vault(keys: &VaultKeys) -> Outcome {
    let used = keys.opened.get().cloned().unwrap_or_default();
    // Use a runtime of its own. The Vault client reads files between its requests, which would
    // block a worker of the server's runtime.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let restore_test = keys
        .vault
        .check_next_start(VAULT_WITHIN, |found| check_keys(&used, found));
    let outcome = runtime.block_on(restore_test);
    // Do not wait for the runtime's threads, because a DNS lookup can outlast the timeout.
    runtime.shutdown_background();
    outcome
}
