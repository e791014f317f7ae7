//! Plans and applies a [restore](s3_wire::plans::restore).
//!
//! The server keeps nothing between requests. The progress of a scan and the totals of the checked
//! keys travel with the client, in a token whose size does not depend on the number of keys. A
//! client that changes a token only changes its own plan, because each step is authorized.

mod copy;
mod history;
mod key_versions;
mod listing;
mod series;
mod tally;
mod token;
mod versions;

use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::restore::{
    Applied, Apply, Check, Checked, Goal, Scan, Scanned, Scope, Stage, Token,
};
use serde::{Deserialize, Serialize};

use self::history::History;
use self::tally::Tally;
use self::token::{open, seal};
use self::versions::Versions;
use super::steps::Steps;

#[derive(Serialize, Deserialize)]
struct State {
    source: Source,
    tally: Tally,
}

#[derive(Serialize, Deserialize)]
enum Source {
    History(Box<History>),
    Versions(Box<Versions>),
}

pub(super) async fn scan(steps: &Steps<'_>, request: Scan) -> Result<Scanned> {
    let mut state = match request {
        Scan::Begin { scope, goal } => State::new(scope, goal),
        Scan::Continue { state } => open(&state)?,
    };
    let mut page = Scanned {
        state: Token::default(),
        more: false,
        read: 0,
        candidates: Vec::new(),
        left_out: Vec::new(),
        stay_deleted: Vec::new(),
        batch: state.batch(),
        findings: Default::default(),
    };
    match &mut state.source {
        Source::History(history) => history.scan(steps, &mut page).await?,
        Source::Versions(versions) => versions.scan(steps, &mut page).await?,
    }
    page.state = seal(&state);
    Ok(page)
}

pub(super) async fn check(steps: &Steps<'_>, request: Check) -> Result<Checked> {
    let mut state: State = open(&request.state)?;
    state.check_length(request.keys.len())?;
    let tally = &mut state.tally;
    let keys = match &state.source {
        Source::History(history) => history.check(steps, &request.keys, tally).await?,
        Source::Versions(versions) => versions.check(steps, &request.keys, tally).await?,
    };
    Ok(Checked {
        keys,
        decision: state.tally.decide(),
        state: seal(&state),
    })
}

pub(super) async fn apply(steps: &Steps<'_>, request: Apply) -> Result<Applied> {
    let mut state: State = open(&request.state)?;
    state.check_length(request.steps.len())?;
    let tally = &mut state.tally;
    tally.admit()?;
    let (outcomes, undo) = match &mut state.source {
        Source::History(history) => history.apply(steps, &request.steps, tally).await?,
        Source::Versions(versions) => versions.apply(steps, &request.steps, tally).await?,
    };
    Ok(Applied {
        state: seal(&state),
        outcomes,
        undo,
    })
}

impl State {
    fn new(scope: Scope, goal: Goal) -> Self {
        match goal {
            Goal::History(goal) => Self {
                source: Source::History(Box::new(History::new(scope, goal))),
                tally: Tally::new(&[]),
            },
            Goal::Versions {
                wanted,
                deletes_new,
            } => Self {
                source: Source::Versions(Box::new(Versions::new(scope, wanted, deletes_new))),
                // Copies destroy nothing, so they run even if the deletes must not.
                tally: Tally::new(&[Stage::Shrink, Stage::Grow]),
            },
        }
    }

    fn batch(&self) -> usize {
        match self.source {
            Source::History(_) => domain::feed::MAX_CHANGES,
            Source::Versions(_) => versions::BATCH_KEYS,
        }
    }

    fn check_length(&self, keys: usize) -> Result<()> {
        if (1..=self.batch()).contains(&keys) {
            return Ok(());
        }
        let message = format!(
            "The request has {keys} keys; expected 1 to {}.",
            self.batch()
        );
        Err(S3Error::new(Code::InvalidArgument, message))
    }
}
