//! The sentences of the health summary about *moves*, in which buckets take over the objects of
//! another store, their *source*. The store *fetches* the bytes, and may then *free* them, which
//! means to delete them at the source.

pub(super) mod problems;

use std::collections::BTreeMap;

use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use bootstrap::durations::span;
use bootstrap::shell::quote;
use bootstrap::sizes::human;
use domain::moving::freeing::{EndCheck, Freeing};
use domain::moving::{Amount, MoveState, SourceError};
use domain::plural::{counted, counted_as};
use domain::timestamp::rfc3339;

use super::figures::some_of;

/// Maximum number of sources that get sentences.
const SHOWN_SOURCES: usize = 10;

/// Maximum number of buckets in one command.
const MAX_ARGUMENTS: usize = 10;

/// Returns the sentences for each source: the progress, and what remains to be done.
pub(crate) fn describe(status: &ClusterStatus, code: HealthCode) -> Vec<String> {
    let mut by_target: BTreeMap<&str, Vec<&MoveState>> = BTreeMap::new();
    for state in &status.moves {
        by_target.entry(&state.source).or_default().push(state);
    }

    let mut sentences = Vec::new();
    for (target, moves) in by_target.iter().take(SHOWN_SOURCES) {
        let source = name_of_source(target, moves[0].url.as_deref());
        if sum(moves, |state| state.remote).count > 0 {
            sentences.push(progress(moves, &source));
            sentences.extend(comparison(moves));
            sentences.extend(freeing(moves));
            continue;
        }
        let buckets = buckets(moves, |_| true);
        sentences.push(format!("{buckets}: all objects from {source} are here"));
        if moves
            .iter()
            .any(|state| state.freeing != Freeing::NotAllowed)
        {
            sentences.extend(freeing(moves));
        }
        sentences.push(end(moves, target, status, code));
    }
    if by_target.len() > SHOWN_SOURCES {
        let further = counted(by_target.len() - SHOWN_SOURCES, "further source");
        sentences.push(format!("`kvfs status --output json` lists {further}"));
    }
    sentences
}

/// Returns whether clients cannot read the objects that a move has not fetched yet.
pub(super) fn fails_reads(state: &MoveState) -> bool {
    let fails_all = matches!(
        state.source_error(),
        Some(SourceError::Unreachable(_) | SourceError::Refused(_) | SourceError::OwnAddress)
    );
    state.remote.count > 0 && (fails_all || state.url.is_none())
}

fn progress(moves: &[&MoveState], source: &str) -> String {
    let remote = sum(moves, |state| state.remote).bytes;
    let fetched = sum(moves, |state| state.fetched).bytes;
    let mut text = format!(
        "{}: {} of {} are here",
        buckets(moves, |_| true),
        human(fetched),
        human(fetched.saturating_add(remote))
    );

    // The speed is an average of several minutes, so it would outlast a stall.
    let advances = |state: &&MoveState| state.stall.is_none() && state.remote != state.lost;
    let speed: u64 = moves.iter().map(|state| state.bytes_per_second).sum();
    if speed > 0 && moves.iter().any(advances) {
        let left = span(remote.div_ceil(speed));
        text += &format!(", and about {left} remain at {}/s", human(speed));
    }
    format!("{text}; the rest is still read from {source}")
}

fn comparison(moves: &[&MoveState]) -> Option<String> {
    let unchecked: u64 = moves.iter().map(|state| state.unchecked()).sum();
    (unchecked > 0).then(|| {
        let objects = counted(unchecked, "object");
        format!("after the restore, kvfs has yet to compare {objects} with the source")
    })
}

/// Says whether kvfs deletes at the source. If the buckets differ in that, each sentence names its
/// own.
fn freeing(moves: &[&MoveState]) -> Vec<String> {
    let mut by_phrase: BTreeMap<&str, Vec<&MoveState>> = BTreeMap::new();
    for &state in moves {
        let phrase = match state.freeing {
            Freeing::NotAllowed => {
                "kvfs deletes nothing at the source until you allow that with `kvfs import \
                 --free-source`"
            }
            Freeing::Allowed => "kvfs deletes at the source what is safely here",
            Freeing::OnHold => "deletes at the source wait until the hold ends",
            Freeing::Restored | Freeing::Halted(_) => "deletes at the source have stopped",
        };
        by_phrase.entry(phrase).or_default().push(state);
    }

    let mut sentences = Vec::new();
    for (phrase, alike) in &by_phrase {
        let mut text = (*phrase).to_string();
        if by_phrase.len() > 1 {
            text = format!("{}: {text}", buckets(alike, |_| true));
        }
        if alike[0].freeing != Freeing::NotAllowed {
            let freed = sum(alike, |state| state.freed);
            text += &format!(
                "; {} deleted there so far ({})",
                counted_as(freed.count, "version was", "versions were"),
                human(freed.bytes)
            );
        }
        sentences.push(text);
    }
    sentences
}

/// Says whether the source may be switched off, once all bytes are fetched.
fn end(moves: &[&MoveState], target: &str, status: &ClusterStatus, code: HealthCode) -> String {
    let removed = buckets(moves, |state| !state.has_bucket);
    if !removed.is_empty() {
        return format!(
            "you have removed {removed} here, so switching the source off would lose those \
             objects. When you need nothing that it has, run `kvfs target remove {}`",
            quote(target)
        );
    }
    let checks: Option<Vec<&EndCheck>> = moves.iter().map(|state| state.end.as_ref()).collect();
    let Some(checks) = checks else {
        return "keep the source running while kvfs checks whether it has anything else".into();
    };
    let has_more = |check: &&EndCheck| check.unknown.count > 0 || !check.other_buckets.is_empty();
    let is_halted = |state: &&MoveState| match &state.freeing {
        Freeing::Halted(halt) => halt.may_need_source(),
        _ => false,
    };
    if checks.iter().any(has_more) || moves.iter().any(is_halted) {
        return "keep the source running until you have dealt with the warnings about it".into();
    }
    if !checks.iter().all(|check| check.is_complete()) {
        return "keep the source running until all copies have their full redundancy, and are in \
                the internal copy of the metadata"
            .into();
    }
    let needs_same_source = |state: &&MoveState| {
        let is_done = state.has_bucket && state.is_finished() && !is_halted(state);
        state.url == moves[0].url && !is_done
    };
    if let Some(other) = status.moves.iter().find(needs_same_source) {
        return format!(
            "keep the source running, because the target {} has the same address",
            other.source
        );
    }
    if ![HealthCode::Safe, HealthCode::Unprotected].contains(&code) {
        return "keep the source running until the data of this store is safe".into();
    }

    // Each bucket has its own check, which follows its last fetch. A write can have been missed
    // since the earliest one, and a restore point can need the source until the latest one.
    let times = || checks.iter().map(|check| check.checked_ms);
    let earliest = rfc3339(times().min().unwrap_or_default());
    let latest = rfc3339(times().max().unwrap_or_default());
    let backup = if status.offsite.is_empty() {
        "make a new backup if you keep any, because earlier ones need the source".to_string()
    } else {
        format!(
            "wait for a restore point from after {latest}, which `kvfs backup list` does not call \
             `moving`"
        )
    };
    format!(
        "kvfs has checked each bucket after its last fetch, and the source had nothing that this \
         store lacks. If an application may have written to the source since {earliest}, import \
         again. Otherwise {backup}. Then run `kvfs target remove {}`, and switch the source off",
        quote(target)
    )
}

fn sum(moves: &[&MoveState], amount: fn(&MoveState) -> Amount) -> Amount {
    moves.iter().map(|state| amount(state)).sum()
}

fn buckets(moves: &[&MoveState], is_named: fn(&MoveState) -> bool) -> String {
    let named = moves.iter().filter(|state| is_named(state));
    let names = Vec::from_iter(named.map(|state| state.bucket.to_string()));
    some_of(&names, "and")
}

/// Returns the address in the URL of a target, as `kvfs import --from` takes it.
fn address(url: &str) -> &str {
    let url = url.strip_prefix("s3+").unwrap_or(url);
    url.split_once('?').map_or(url, |(address, _)| address)
}

fn name_of_source(target: &str, url: Option<&str>) -> String {
    url.map_or_else(|| format!("the target {target}"), |url| address(url).into())
}

/// Returns the command that imports the first of these buckets with `options`.
fn import_command(url: Option<&str>, options: &str, buckets: &[String]) -> String {
    let from = url.map_or("URL".into(), |url| quote(address(url)));
    let mut command = format!("kvfs import --from {from} {options}");
    for bucket in buckets.iter().take(MAX_ARGUMENTS) {
        command += &format!(" {}", quote(&format!("s3://{bucket}")));
    }
    command
}
