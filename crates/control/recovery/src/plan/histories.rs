//! Names the two *histories* that a regression leaves behind, and keeps the one that is chosen.
//!
//! Example: the server `a` is set back to Sunday's snapshot, and accepts puts on Tuesday while `b`
//! is off. Tuesday's history is called `current`, because the store has continued with it. Monday's
//! is called `earlier`. The names do not depend on which log is longer, or on which server plans.
//!
//! When `b` returns, it saves its metadata in a file. The earlier history is read from that file,
//! unless the disks have more of it. If the disks show that the current history has no change of
//! its own, there is nothing to choose, and the plan keeps the earlier one.
//!
//! A recovery [settles](settled_changes) the saved changes only if it brings them back, or if the
//! operator has named a history. `--force` alone never gives them up, because their file and the
//! hold on deletes are the last way back after a wrong choice.

use admin_api::AdminError;
use admin_api::recovery::{HistoryName, RecoveryOptions, RecoverySource};
use admin_api::status::warning::{Warning, WarningCode};
use membership::{LogEnd, Report};

use crate::generation::settled_changes;
use crate::plan::losses;
use crate::plan::recovery::{RejectedHistory, UnusedMetadata, is_recovery_hold};
use crate::server::{SavedChanges, Server};
use crate::source::choice::{
    DivergedHistory, MetadataSource, SurvivingCoordinator, WantedMetadata,
};
use crate::{CandidateTables, PossibleLoss, Result, Survey, Workspace, error_context};

/// Everything from which the histories can be read.
pub struct Histories<'a> {
    /// The coordinator of the recovering server.
    pub survivor: Option<SurvivingCoordinator<'a>>,
    /// The servers and disks that respond.
    pub survey: &'a Survey,
    /// Reads the saved changes of any server.
    pub server: &'a dyn Server,
    /// The place for the tables of the saved changes.
    pub saved_changes_workspace: Workspace<'a>,
    /// The place for a copy of the recovering server's tables.
    pub survivor_workspace: Workspace<'a>,
}

/// The metadata that a plan keeps, and the metadata that it gives up.
pub struct HistoryChoice {
    /// The metadata to continue with.
    pub source: MetadataSource,
    /// Other metadata, whose loss the plan must show.
    pub unused: Option<UnusedMetadata>,
    /// The server from whose saved changes `source` was read.
    pub saved_by: Option<String>,
    /// The saved changes that the plan brings back, or that the operator gives up by name.
    pub settled: Vec<SavedChanges>,
    /// The blockers for saved changes that are given up without having been compared.
    pub blockers: Vec<String>,
}

enum FoundHistories {
    /// There is nothing to choose. The name is `None` if there is no sign of a regression.
    One(
        Option<HistoryName>,
        Box<MetadataSource>,
        Option<Box<MetadataSource>>,
    ),
    Two(Box<TwoHistories>),
}

struct TwoHistories {
    current: MetadataSource,
    earlier: MetadataSource,
    /// The history that `--force` keeps if the operator names none.
    default: HistoryName,
}

impl Histories<'_> {
    /// Decides between the metadata that the recovery has read so far and the saved changes.
    pub async fn choose(
        &self,
        newest: MetadataSource,
        unused: Option<UnusedMetadata>,
        options: &RecoveryOptions,
    ) -> Result<HistoryChoice> {
        let mut saved_files = self.unresolved_saved_changes(&newest)?;
        let mut blockers = self.unavailable_file_blockers();
        if options.entry.is_some() {
            if options.history.is_some() {
                let why = "give either --entry or --history, but not both";
                return Err(AdminError::Conflict(why.into()).into());
            }
            let advice = "To compare the histories, leave out --entry";
            blockers.extend(
                saved_files
                    .iter()
                    .map(|file| saved_changes_blocker(file, advice)),
            );
            return Ok(HistoryChoice {
                source: newest,
                unused,
                saved_by: None,
                settled: Vec::new(),
                blockers,
            });
        }

        let other_entry = newest.other_history.as_ref().map(|other| other.entry);
        let other = match unused {
            Some(UnusedMetadata::OtherHistory(other)) => Some(other),
            _ => None,
        };
        let last_saved = saved_files.iter().max_by_key(|file| file.end).cloned();
        let mut compared_term = None;
        let (histories, mut saved_by) = match last_saved {
            None => (self.classify_without_file(newest, other), None),
            Some(file) => match self.read_file(&file).await {
                Ok(content) => {
                    compared_term = Some((file.end.generation, file.end.term));
                    if options.history != Some(HistoryName::Current) {
                        blockers.extend(other_file_blockers(&saved_files, file.end));
                    }
                    self.classify_with_file(newest, other, (file, content), options)
                        .await?
                }
                Err(error) => {
                    blockers.push(saved_changes_blocker(
                        &file,
                        &format!("They cannot be read: {error}"),
                    ));
                    (self.classify_without_file(newest, other), None)
                }
            },
        };

        if options.history.is_none() {
            let recovered_term =
                compared_term.filter(|_| histories.kept_by_default() == Some(HistoryName::Earlier));
            saved_files.retain(|file| Some((file.end.generation, file.end.term)) == recovered_term);
        }
        let (source, unused) = match histories {
            FoundHistories::One(name, source, other) => {
                check_only_history(name, &source, options)?;
                (
                    *source,
                    other.map(|other| UnusedMetadata::OtherHistory(*other)),
                )
            }
            FoundHistories::Two(two_histories) => {
                let (source, rejected) = (*two_histories).keep(options.history, other_entry);
                saved_by = saved_by.filter(|_| rejected.name == HistoryName::Current);
                (source, Some(UnusedMetadata::RejectedHistory(rejected)))
            }
        };
        Ok(HistoryChoice {
            source,
            unused,
            saved_by,
            settled: saved_files,
            blockers,
        })
    }

    /// Returns the saved changes that no recovery has dealt with. A server that is just joining the
    /// recovered store still reports the others.
    fn unresolved_saved_changes(&self, newest: &MetadataSource) -> Result<Vec<SavedChanges>> {
        let mut files = Vec::new();
        for (name, (_, report)) in &self.survey.servers {
            for end in &report.saved_changes {
                if !settled_changes::contains(&newest.tables, *end)? {
                    files.push(SavedChanges {
                        server: name.clone(),
                        end: *end,
                    });
                }
            }
        }
        Ok(files)
    }

    /// Returns a blocker for each server that warns of lost changes, but does not offer them.
    fn unavailable_file_blockers(&self) -> Vec<String> {
        let mut blockers = Vec::new();
        for (name, (_, report)) in &self.survey.servers {
            if has_unreadable_file(report) {
                blockers.push(format!(
                    "{name} has saved changes that a rollback has lost, and this plan may lack \
                     them. It cannot send them, because its file is damaged: read its warning \
                     in `kvfs status`"
                ));
            }
        }
        blockers
    }

    async fn read_file(&self, file: &SavedChanges) -> Result<MetadataSource> {
        let workspace = &self.saved_changes_workspace;
        workspace
            .progress
            .set_progress("reading the saved changes", 0, 0);
        let mut candidate = CandidateTables::begin(workspace).await?;
        let mut offset = 0;
        loop {
            let bytes = self.server.read_saved_changes(file, offset).await;
            let bytes = bytes.map_err(|error| error_context(&file.server)(format!("{error:#}")))?;
            if bytes.is_empty() {
                break;
            }
            offset += bytes.len() as u64;
            workspace.progress.advance(bytes.len() as u64).await;
            candidate = candidate.push(bytes.into()).await?;
        }
        MetadataSource::of_saved_changes(candidate.apply(Vec::new()).await?, &file.server)
    }

    /// Names the histories that the disks and the log of the recovering server have.
    fn classify_without_file(
        &self,
        newest: MetadataSource,
        other: Option<MetadataSource>,
    ) -> FoundHistories {
        match (newest.other_history.clone(), other) {
            (Some(history), Some(other)) if !history.is_given_up => {
                let is_current = if history.disks.is_none() {
                    self.is_own_log_earlier()
                } else if newest.kind == RecoverySource::Survivor {
                    !self.is_own_log_earlier()
                } else {
                    // Both are on the disks, and neither grows any more.
                    newest.written_ms >= other.written_ms
                };
                let (current, earlier, default) = if is_current {
                    (newest, other, HistoryName::Current)
                } else {
                    (other, newest, HistoryName::Earlier)
                };
                FoundHistories::Two(Box::new(TwoHistories {
                    current,
                    earlier,
                    default,
                }))
            }
            (history, other) => {
                let is_current = newest.kind == RecoverySource::AlreadyRestored
                    || history.is_some_and(|history| history.is_given_up);
                let name = is_current.then_some(HistoryName::Current);
                FoundHistories::One(name, Box::new(newest), other.map(Box::new))
            }
        }
    }

    /// Names the histories by comparing them with the `content` of a file. Also returns the server
    /// of that file, if the file has more of the earlier history than the disks.
    async fn classify_with_file(
        &self,
        newest: MetadataSource,
        other: Option<MetadataSource>,
        (file, content): (SavedChanges, MetadataSource),
        options: &RecoveryOptions,
    ) -> Result<(FoundHistories, Option<String>)> {
        let other_history = newest.other_history.clone();
        let mut earlier = content;
        let mut saved_by = Some(file.server);
        let mut current: Option<MetadataSource> = None;
        let mut default = HistoryName::Current;
        let mut sources = vec![(true, newest)];
        sources.extend(other.map(|other| (false, other)));
        for (is_newest, mut source) in sources {
            if self.is_earlier(&mut source, &earlier, file.end).await? {
                if is_newest {
                    default = HistoryName::Earlier;
                }
                if source.tables.index() >= earlier.tables.index() {
                    earlier = source;
                    saved_by = None;
                } else if matches!(source.completeness, Some(Ok(_))) {
                    // The disks have every acknowledged change, and the file has all that they
                    // have. It is longer because the last entries of an idle store are not copied.
                    earlier.completeness = source.completeness.clone();
                }
            } else if current.is_none() || source.kind == RecoverySource::Survivor {
                current = Some(source);
            }
        }

        // If the newest metadata is the earlier history, and nothing contradicts it, then nobody
        // has changed anything since the regression.
        let is_current_history_needed = default == HistoryName::Current
            || other_history.is_some()
            || options.history == Some(HistoryName::Current);
        let survivor = self
            .survivor
            .filter(|survivor| !survivor.group.must_be_replaced());
        let needs_own_log = match (&current, survivor) {
            (_, None) => false,
            (None, Some(_)) => is_current_history_needed,
            // The disks of an outdated server may lack its last changes.
            (Some(source), Some(survivor)) => {
                survivor.has_regressed && source.kind == RecoverySource::Backup
            }
        };
        if needs_own_log {
            let wanted = WantedMetadata::History(DivergedHistory {
                disks: None,
                entry: 0,
                is_given_up: false,
            });
            let reading =
                MetadataSource::choose(survivor, self.survey, &self.survivor_workspace, wanted);
            current = Some(Box::pin(reading).await?);
        }

        let histories = if let Some(current) = current {
            FoundHistories::Two(Box::new(TwoHistories {
                current,
                earlier,
                default,
            }))
        } else {
            earlier.other_history = other_history;
            FoundHistories::One(Some(HistoryName::Earlier), Box::new(earlier), None)
        };
        Ok((histories, saved_by))
    }

    /// Returns whether `source` belongs to the same history as `earlier`, whose log includes `end`.
    async fn is_earlier(
        &self,
        source: &mut MetadataSource,
        earlier: &MetadataSource,
        end: LogEnd,
    ) -> Result<bool> {
        match source.kind {
            RecoverySource::None | RecoverySource::AlreadyRestored => return Ok(false),
            RecoverySource::Survivor => return Ok(self.is_own_log_earlier()),
            RecoverySource::Backup => {}
        }
        let generation = meta::query::cluster(&source.tables)?.map(|row| row.generation);
        if (generation, source.term()?) != (Some(end.generation), Some(end.term)) {
            return Ok(false);
        }

        // Of two logs that end in the same term, one is normally a prefix of the other. But a
        // server that has regressed can lead the same term twice, so compare the objects too.
        let (longer, shorter) = if source.tables.index() >= earlier.tables.index() {
            (&source.tables, &earlier.tables)
        } else {
            (&earlier.tables, &source.tables)
        };
        let (missing_objects, _) = losses::objects_of_other_history(longer, shorter).await?;
        Ok(missing_objects == 0)
    }

    fn is_own_log_earlier(&self) -> bool {
        self.survivor
            .is_some_and(|survivor| survivor.group.has_saved_lost_changes())
    }
}

impl FoundHistories {
    /// Returns the history that a plan keeps if the operator names none.
    fn kept_by_default(&self) -> Option<HistoryName> {
        match self {
            Self::One(name, ..) => *name,
            Self::Two(two_histories) => Some(two_histories.default),
        }
    }
}

impl TwoHistories {
    /// Returns the history to keep, and the other one. `other_entry` is the number by which
    /// `--entry` chooses the history that is not the default.
    fn keep(
        self,
        chosen: Option<HistoryName>,
        other_entry: Option<u64>,
    ) -> (MetadataSource, RejectedHistory) {
        let kept_name = chosen.unwrap_or(self.default);
        let (mut source, other) = match kept_name {
            HistoryName::Current => (self.current, self.earlier),
            HistoryName::Earlier => (self.earlier, self.current),
        };
        source.other_history = Some(DivergedHistory {
            disks: None,
            entry: other.tables.index().max(other_entry.unwrap_or(0)),
            is_given_up: chosen.is_some(),
        });
        if source.kind != RecoverySource::AlreadyRestored {
            source.completeness = Some(Err(PossibleLoss::OtherHistory));
        }
        let rejected = RejectedHistory {
            name: kept_name.other(),
            source: other,
            entry: other_entry.filter(|_| kept_name == self.default),
        };
        (source, rejected)
    }
}

/// Returns whether a server warns of lost changes, but cannot offer them.
pub fn has_unreadable_file(report: &Report) -> bool {
    let is_about_changes = |warning: &Warning| warning.code == WarningCode::ChangesLost;
    report.saved_changes.is_empty() && report.notices.warnings.iter().any(is_about_changes)
}

/// Refuses `--history` if it does not name the only history. A repeated command is accepted,
/// because it only completes the recovery that has made the choice.
fn check_only_history(
    name: Option<HistoryName>,
    source: &MetadataSource,
    options: &RecoveryOptions,
) -> Result<()> {
    let Some(requested_history) = options
        .history
        .filter(|requested_history| Some(*requested_history) != name)
    else {
        return Ok(());
    };
    if source.kind == RecoverySource::AlreadyRestored && is_recovery_hold(&source.tables)? {
        return Ok(());
    }
    Err(AdminError::NotFound(format!(
        "found no history that is called {requested_history}: start all servers, or leave out \
         --history"
    ))
    .into())
}

/// Returns the blockers for saved changes that need not be part of the file that ends at `end`.
fn other_file_blockers(saved_files: &[SavedChanges], end: LogEnd) -> Vec<String> {
    let advice = "They may differ from those of the earlier history";
    saved_files
        .iter()
        .filter(|file| (file.end.generation, file.end.term) != (end.generation, end.term))
        .map(|file| saved_changes_blocker(file, advice))
        .collect()
}

fn saved_changes_blocker(file: &SavedChanges, advice: &str) -> String {
    format!(
        "{} has saved changes that a rollback has lost, and this plan may give them up. {advice}",
        file.server
    )
}
