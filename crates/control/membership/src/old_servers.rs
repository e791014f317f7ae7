//! Decides whether a server may start beside the servers that are running.
//!
//! A server cannot work with one below the minimum level (see [`domain::level`]). If the store has
//! not recorded that level, the operator may be replacing its servers one at a time, and would lose
//! the Raft majority halfway. So the new server exits before it changes a file, and its former
//! binary can start again. Once the level is recorded, there is no way back. The old server is then
//! the one that must go, and it must not keep the others from restarting.

use admin_api::status::warning::Step;
use domain::level::{MINIMUM_LEVEL, UPGRADE_RULE, split_holder};

use crate::Report;
use crate::gossip::{Gossip, Responses};

/// Returns why this server must not start. `own_level` returns the level that this server's own
/// metadata has recorded, if it has any. It is called only if an old server responds.
pub fn refusal(responses: &Responses, own_level: impl FnOnce() -> Option<u32>) -> Option<String> {
    let (address, old) = responses.iter().find_map(|(address, response)| {
        let old = response.as_ref().ok().filter(|gossip| is_old(gossip))?;
        Some((address, old))
    })?;

    // Ask the other servers too, because a server without a vote need not have any metadata.
    let reports = responses.values().flatten().flat_map(|other| &other.report);
    let of_others = reports.filter_map(|report| report.recorded_level).max();
    let is_upgraded = of_others >= Some(MINIMUM_LEVEL) || own_level() >= Some(MINIMUM_LEVEL);
    (!is_upgraded).then(|| {
        format!(
            "the server {} at {address} runs a release from before 0.9. {UPGRADE_RULE}",
            old.profile.name
        )
    })
}

/// Returns the report of a server for the status. An old server does not know why it gets no lease,
/// so this replaces the reason and the next step that it reports.
pub(crate) fn report_of(gossip: &Gossip) -> Report {
    let mut report = gossip.report.clone().unwrap_or_default();
    if is_old(gossip) {
        let name = &gossip.profile.name;
        report.unready = Some("it runs a release from before 0.9".into());
        report.remedy = Some(Step::by_hand(format!("upgrade {name}, and restart it")));
    }
    report
}

fn is_old(gossip: &Gossip) -> bool {
    // A server that is still starting may not have filled in its version. But only old servers send
    // no report at all.
    let is_below = |version: &String| split_holder(version).1 < MINIMUM_LEVEL;
    let report = gossip.report.as_ref();
    report.is_none_or(|report| report.version.as_ref().is_some_and(is_below))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the response that a word describes.
    fn response(word: &str) -> Result<Gossip, String> {
        let (level, recorded_level) = match word {
            "down" => return Err("it does not respond".into()),
            "no-report" => return Ok(Gossip::default()),
            "starting" => (None, None),
            "old" => (Some(MINIMUM_LEVEL - 1), None),
            "new" => (Some(MINIMUM_LEVEL), Some(MINIMUM_LEVEL - 1)),
            "upgraded" => (Some(MINIMUM_LEVEL), Some(MINIMUM_LEVEL)),
            _ => unreachable!("{word}"),
        };
        let report = Report {
            version: level.map(|level| format!("kvfs (level {level})")),
            recorded_level,
            ..Report::default()
        };
        Ok(Gossip {
            report: Some(report),
            ..Gossip::default()
        })
    }

    #[test]
    fn an_old_server_stops_a_start_until_the_store_is_upgraded() {
        let (below, reached) = (Some(MINIMUM_LEVEL - 1), Some(MINIMUM_LEVEL));
        #[rustfmt::skip]
        let table = [
            // other servers   own level  is refused
            ("new down",       below,     false),
            ("starting",       below,     false),
            ("new old",        below,     true),
            ("no-report",      below,     true),
            ("old",            None,      true),
            ("old old",        reached,   false),
            ("old upgraded",   None,      false),
        ];
        for (others, own_level, is_refused) in table {
            let words = others.split(' ').enumerate();
            let responses = words.map(|(nth, word)| (nth.to_string(), response(word)));
            let found = refusal(&responses.collect(), || own_level);
            assert_eq!(found.is_some(), is_refused, "{others}, {own_level:?}");
        }
    }
}
