//! Restores from a bucket's *history*, the list of its changes that keeps the replaced objects.
//!
//! The scan reads `GET ?changes`, and names the first and the last change of each key. The check
//! sends these to `POST ?revert` as a dry run, and the restore sends them for real.

use std::collections::BTreeMap;

use axum::http::Method;
use domain::feed::{Cursor, ONLY_RESTORES};
use domain::timestamp::parse_rfc3339_ms;
use s3_wire::changes::{ChangeJson, ChangesPage, RevertRequest, RevertResponse, Undone};
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::restore::{
    Action, Candidate, Earlier, Findings, Goal, HistoryGoal, Outcome, Planned, Reach, Scanned,
    Scope, Stage, Start, Token,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::series::MAX_PAUSE_MS;
use super::tally::{Tally, batch_length};
use super::token::{open, seal};
use crate::service::operations::changes::cursor;
use crate::service::plans::steps::{Step, Steps};

/// The numbers of recent changes among which [`Start::LastChange`] is searched in turn. The first
/// is small, because most undos come soon after the change.
const SEARCHES: [u32; 3] = [1000, 100_000, ALL_CHANGES];

/// A number of changes that no history reaches.
const ALL_CHANGES: u32 = i32::MAX as u32;

#[derive(Serialize, Deserialize)]
pub(super) struct History {
    scope: Scope,
    goal: HistoryGoal,
    /// The pass over the history that is under way. It ends at the changes that existed when it
    /// began, so it also ends in a busy bucket.
    pass: Option<Pass>,
    /// The index in [`SEARCHES`].
    search: usize,
    /// The position before the last deletion or change so far, and the time of its newest change.
    found: Option<(Cursor, u64)>,
    /// The position from which the history must keep its changes during the restore.
    hold: Option<Cursor>,
    findings: Findings,
    /// The end of the history before the first step.
    before: Option<Cursor>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pass {
    next: Cursor,
    last: u64,
}

/// The first change of a key that is undone.
#[derive(Serialize, Deserialize)]
struct First {
    cursor: String,
    /// The state of the object before the change, and that object.
    before: Option<(String, Earlier)>,
    is_kept: bool,
}

/// The last change of a key that is undone.
#[derive(Serialize, Deserialize)]
struct Last {
    cursor: String,
    /// The state and the size of the object after the change.
    after: Option<(String, u64)>,
    /// See [`ChangeJson::restored`].
    restored: Option<String>,
    /// This change as the first one, if the goal undoes only the last delete.
    delete: Option<First>,
}

#[derive(Serialize, Deserialize)]
struct Reversal {
    action: Action,
    undone: Undone,
    copied_bytes: u64,
}

impl History {
    pub fn new(scope: Scope, goal: HistoryGoal) -> Self {
        Self {
            scope,
            goal,
            pass: None,
            search: 0,
            found: None,
            hold: None,
            findings: Findings::default(),
            before: None,
        }
    }

    pub async fn scan(&mut self, steps: &Steps<'_>, scanned: &mut Scanned) -> Result<()> {
        let page = self.read(steps, Some(self.position())).await?;
        let next = cursor(&page.cursor)?;
        let last = match self.pass {
            Some(pass) => pass.last,
            None => self.begin_pass(&page)?,
        };
        self.pass = (page.more && next.after < last).then_some(Pass { next, last });
        self.findings.end = page.cursor;
        scanned.read = page.changes.len();

        let until = self.goal.until.as_deref();
        let only_restores = until.is_some_and(|until| until.ends_with(ONLY_RESTORES));
        let limit = until.map(cursor).transpose()?;
        let is_searching = matches!(self.goal.start, Start::LastDeletion | Start::LastChange);
        let mut candidates = BTreeMap::new();
        for change in page.changes {
            let place = cursor(&change.cursor)?;
            let is_wanted = self.contains(&change)
                && change.before != change.after
                && (change.restored.is_some() || !only_restores)
                && limit.is_none_or(|limit| place.after <= limit.after);
            let before = Cursor {
                after: place.after.saturating_sub(1),
                ..place
            };
            if is_wanted && is_searching {
                self.search_in(&change, before);
            } else if is_wanted {
                self.add(change, before, &mut candidates);
            }
        }

        scanned.candidates = candidates.into_values().collect();
        scanned.more = self.pass.is_some() || (is_searching && self.end_search());
        scanned.findings = self.findings.clone();
        Ok(())
    }

    pub async fn check(
        &self,
        steps: &Steps<'_>,
        keys: &[(Token, Token)],
        tally: &mut Tally,
    ) -> Result<Vec<Option<Planned>>> {
        let compare = |(first, last): &(Token, Token)| Ok(self.compare(open(first)?, open(last)?));
        let mut compared: Vec<_> = keys.iter().map(compare).collect::<Result<_>>()?;
        let changing = compared.iter_mut().flatten();
        let changing = Vec::from_iter(changing.filter(|key| key.0.action != Action::Keep));

        if !changing.is_empty() {
            let request = RevertRequest {
                changes: changing.iter().map(|key| key.1.clone()).collect(),
                dry_run: true,
                hold: self.hold.map(|hold| hold.to_string()),
                is_last: false,
            };
            let response = self.revert(steps, &request).await?;
            tally.headroom = response.headroom.or(tally.headroom);
            let results = response.errors.into_iter().zip(response.costs);
            for ((planned, undone), (error, cost)) in changing.into_iter().zip(results) {
                planned.error = error;
                planned.copied_bytes = cost.copied_bytes;
                planned.step = seal(&Reversal {
                    action: planned.action,
                    undone: undone.clone(),
                    copied_bytes: cost.copied_bytes,
                });
                tally.add(planned, cost.growth);
            }
        }
        Ok(compared.into_iter().map(|key| Some(key?.0)).collect())
    }

    pub async fn apply(
        &mut self,
        steps: &Steps<'_>,
        tokens: &[Token],
        tally: &mut Tally,
    ) -> Result<(Vec<Outcome>, Goal)> {
        let mut batch: Vec<Reversal> = tokens.iter().map(open).collect::<Result<_>>()?;
        batch.truncate(batch_length(
            batch.iter().map(|key| (key.action, key.copied_bytes)),
        ));
        let before = match self.before {
            Some(before) => before,
            None => *self.before.insert(self.end(steps).await?),
        };

        let outcomes = match tally.cancel(batch[0].action, batch.len()) {
            Some(cancelled) => cancelled,
            None => self.change(steps, &batch, tally).await?,
        };

        let end = self.end(steps).await?;
        let has_other_changes = end.after.saturating_sub(before.after) != tally.done;
        let suffix = if has_other_changes { ONLY_RESTORES } else { "" };
        let undo = HistoryGoal {
            start: Start::After(before.to_string()),
            until: Some(format!("{end}{suffix}")),
            only_deletes: false,
            deletes_new: true,
        };
        Ok((outcomes, Goal::History(undo)))
    }

    /// Returns the parameter that selects the next page.
    fn position(&self) -> (&'static str, String) {
        if let Some(pass) = self.pass {
            return ("after", pass.next.to_string());
        }
        match &self.goal.start {
            Start::After(cursor) => ("after", cursor.clone()),
            Start::Since(time) => ("since", time.clone()),
            Start::Snapshot(name) => ("snapshot", name.clone()),
            Start::Oldest | Start::LastDeletion => ("last", ALL_CHANGES.to_string()),
            Start::LastChange => {
                let count = SEARCHES.get(self.search).unwrap_or(&ALL_CHANGES);
                ("last", count.to_string())
            }
        }
    }

    /// Returns the number of the last change that a pass with this first page reads.
    fn begin_pass(&mut self, page: &ChangesPage) -> Result<u64> {
        let start = cursor(&page.start)?;
        self.findings.start.clone_from(&page.start);
        let Some(until) = &self.goal.until else {
            return Ok(cursor(&page.end)?.after);
        };
        let until = cursor(until)?;
        let is_same_feed = (until.generation, until.feed) == (start.generation, start.feed);
        if !is_same_feed || until.after < start.after {
            let message = format!("--until: expected a cursor after {start}");
            return Err(S3Error::new(Code::InvalidArgument, message));
        }
        Ok(until.after)
    }

    fn contains(&self, change: &ChangeJson) -> bool {
        let is_exact = matches!(self.scope.reach, Reach::Key);
        self.scope.contains(&change.key) && !(is_exact && change.key_hex.is_some())
    }

    /// Notes a change in the search for the last deletion or the last change.
    fn search_in(&mut self, change: &ChangeJson, before: Cursor) {
        let time_ms = parse_rfc3339_ms(&change.time).map_or(0, |ms| ms.max(0) as u64);
        match (&self.goal.start, &mut self.found) {
            (Start::LastChange, found) => *found = Some((before, time_ms)),
            _ if change.after.is_some() => {}
            (_, Some((_, last_ms))) if time_ms.saturating_sub(*last_ms) <= MAX_PAUSE_MS => {
                *last_ms = time_ms;
            }
            (_, found) => {
                *found = Some((before, time_ms));
                self.findings.deletion_ms = Some(time_ms);
            }
        }
    }

    /// Ends a pass of a search. Returns whether another pass follows.
    fn end_search(&mut self) -> bool {
        let is_single = matches!(self.goal.start, Start::LastChange);
        let Some((before, _)) = self.found.take() else {
            self.search = self.search.saturating_add(1);
            return is_single && self.search < SEARCHES.len();
        };
        self.goal.start = Start::After(before.to_string());
        if is_single {
            let after = before.after.saturating_add(1);
            self.goal.until = Some(Cursor { after, ..before }.to_string());
        }
        true
    }

    /// Adds a change to the candidates of a page. `before` is the position before the change.
    fn add(
        &mut self,
        change: ChangeJson,
        before: Cursor,
        candidates: &mut BTreeMap<(String, Option<String>), Candidate>,
    ) {
        let only_deletes = self.goal.only_deletes;
        let counts = !only_deletes || change.after.is_none();
        // A single key is restored too quickly to need a hold.
        if counts && self.hold.is_none() && matches!(self.scope.reach, Reach::Name) {
            // Restores to the same moment share a hold. Deletes need no earlier changes.
            let start = self.findings.start.parse().ok();
            self.hold = start.filter(|_| !only_deletes).or(Some(before));
        }
        let (first, last) = ends_of(&change, only_deletes);
        let last = seal(&last);
        let entry = candidates.entry((change.key.clone(), change.key_hex.clone()));
        let candidate = entry.or_insert_with(|| Candidate {
            key: change.key,
            key_hex: change.key_hex,
            bytes: change.before.map_or(0, |object| object.size),
            first: None,
            last: Token::default(),
        });
        if counts {
            candidate.first.get_or_insert_with(|| seal(&first));
        }
        candidate.last = last;
    }

    /// Returns what undoes the changes of a key, or `None` if the key is already in that state.
    fn compare(&self, first: First, last: Last) -> Option<(Planned, Undone)> {
        let first = if self.goal.only_deletes {
            last.delete?
        } else {
            first
        };
        let (past, earlier) = first.before.unzip();
        let (current, current_size) = last.after.unzip();
        // After an interrupted restore, the last change of a key can be a restore of that state.
        if past == current || (past.is_some() && past == last.restored) {
            return None;
        }
        let action = match (past, current) {
            (Some(_), _) if !first.is_kept => Action::Forgotten,
            (Some(_), None) => Action::Undelete,
            (Some(_), Some(_)) => Action::Revert,
            (None, _) if self.goal.deletes_new => Action::Delete,
            (None, _) => Action::Keep,
        };
        let planned = Planned {
            action,
            error: None,
            hidden_by: None,
            earlier,
            current_size,
            copied_bytes: 0,
            stage: Stage::Shrink,
            step: Token::default(),
        };
        let undone = Undone {
            first: first.cursor,
            last: last.cursor,
        };
        Some((planned, undone))
    }

    async fn change(
        &self,
        steps: &Steps<'_>,
        batch: &[Reversal],
        tally: &mut Tally,
    ) -> Result<Vec<Outcome>> {
        let request = RevertRequest {
            changes: batch.iter().map(|key| key.undone.clone()).collect(),
            dry_run: false,
            hold: self.hold.map(|hold| hold.to_string()),
            is_last: tally.is_complete_after(batch.len()),
        };
        let errors = self.revert(steps, &request).await?.errors;
        let outcome = |(key, error): (&Reversal, _)| {
            let outcome = Outcome {
                error,
                ..Outcome::default()
            };
            tally.record(key.action, &outcome);
            outcome
        };
        Ok(batch.iter().zip(errors).map(outcome).collect())
    }

    async fn end(&self, steps: &Steps<'_>) -> Result<Cursor> {
        cursor(&self.read(steps, None).await?.end)
    }

    async fn read(&self, steps: &Steps<'_>, from: Option<(&str, String)>) -> Result<ChangesPage> {
        let prefix = self.scope.prefix.as_str();
        let mut query = vec![("changes", ""), ("history", "true"), ("prefix", prefix)];
        query.extend(from.as_ref().map(|(name, value)| (*name, value.as_str())));
        let step = Step {
            query: &query,
            ..Step::default()
        };
        parse(&steps.s3(step).await?.body)
    }

    async fn revert(&self, steps: &Steps<'_>, request: &RevertRequest) -> Result<RevertResponse> {
        let step = Step {
            method: Method::POST,
            query: &[("revert", ""), ("prefix", &self.scope.prefix)],
            body: seal(request).0.into(),
            ..Step::default()
        };
        parse(&steps.s3(step).await?.body)
    }
}

/// Returns a change as the first and as the last one of its key.
fn ends_of(change: &ChangeJson, only_deletes: bool) -> (First, Last) {
    let first = || First {
        cursor: change.cursor.clone(),
        before: change.before.clone().map(|object| {
            let earlier = Earlier {
                size: object.size,
                etag: object.etag,
                changed_at: change.time.clone(),
            };
            (object.state, earlier)
        }),
        is_kept: change.is_kept,
    };
    let after = change.after.as_ref();
    let last = Last {
        cursor: change.cursor.clone(),
        after: after.map(|object| (object.state.clone(), object.size)),
        restored: change.restored.clone(),
        delete: (only_deletes && after.is_none()).then(first),
    };
    (first(), last)
}

fn parse<T: DeserializeOwned>(document: &[u8]) -> Result<T> {
    serde_json::from_slice(document).map_err(|_| Code::InternalError.into())
}
