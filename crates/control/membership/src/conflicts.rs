//! Decides which of two servers must stop serving, if both have the same name, or if they have the
//! same secret but belong to different clusters.
//!
//! A conflict is only found from the other server's response, so an unreachable server never causes
//! one. Only one of the two sides stops. Otherwise a replacement machine that starts an empty
//! cluster by mistake could stop the real cluster too.

use crate::gossip::{Gossip, Responses};

/// Returns whether this server (`own`) is a clone that must stop. That is so if another process has
/// the same name and newer disks. If the disks are equally new, the process that has already found
/// its cluster keeps serving.
pub fn is_clone(own: &Gossip, responses: &Responses) -> bool {
    let claim = |gossip: &Gossip| {
        gossip
            .report
            .as_ref()
            .map(|report| (report.regression_counter, report.has_started))
    };
    responses
        .values()
        .flatten()
        .any(|other| other.profile.is_twin_of(&own.profile) && claim(other) > claim(own))
}

/// Returns why `own` must not serve, after it has met `other`. `is_in_join` says whether `other`
/// was reached at an address of `--join`. `responses` are the gossip responses from the cluster of
/// `own`.
pub fn second_store(
    own: &Gossip,
    other: &Gossip,
    is_in_join: bool,
    responses: &Responses,
) -> Option<String> {
    let expects = |one: &Gossip, other: &Gossip| {
        one.report
            .as_ref()
            .is_some_and(|report| report.expects.contains(&other.profile.name))
    };
    // This server keeps serving if its own cluster should have a server with the other's name. The
    // other machine is then a replacement for that server which has started its own cluster, so the
    // other machine must stop.
    if !other.profile.is_foreign_to(&own.profile) || expects(own, other) {
        return None;
    }

    let has_peer = responses.values().flatten().any(|peer| expects(own, peer));
    let name = &other.profile.name;
    let problem = if expects(other, own) {
        format!(
            "the server {name} has the same secret and another cluster, which expects a server {}",
            own.profile.name
        )
    } else if is_in_join && !has_peer {
        format!("--join leads to the server {name} of another cluster")
    } else {
        return None;
    };
    Some(format!(
        "{problem}, so this server would be a second store beside it. To join that cluster, move \
        the contents of the data directory and the disks away, and start with --join"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Profile, Report};

    /// Parses a server from a word: its name, the id of its cluster, and the names that it expects.
    fn server(word: &str) -> Gossip {
        let profile = Profile {
            name: word[..1].into(),
            cluster: Some(word[1..2].into()),
            ..Profile::default()
        };
        let report = Report {
            expects: word[2..].chars().map(String::from).collect(),
            ..Report::default()
        };
        Gossip {
            profile,
            report: Some(report),
            ..Gossip::default()
        }
    }

    #[test]
    fn only_the_second_store_gives_way() {
        #[rustfmt::skip]
        let table = [
            // case                                    own     other   in join  peer  gives way
            ("an empty machine in the place of a",     "a2",   "b1ac", false,   "",   true),
            ("the cluster that finds it",              "b1ac", "a2",   true,    "",   false),
            ("a server that has run by itself",        "b2",   "a1",   true,    "",   true),
            ("the server that it wants to join",       "a1",   "b2",   false,   "",   false),
            ("two clusters with the same names",       "a1b",  "b2a",  true,    "",   false),
            ("an address that another cluster reuses", "a1b",  "x2",   true,    "b1", false),
            ("its own cluster",                        "a1",   "b1a",  true,    "",   false),
        ];
        for (case, own, other, is_in_join, peer, gives_way) in table {
            let responses = peer
                .split_whitespace()
                .map(|word| (word.into(), Ok(server(word))))
                .collect();
            let found = second_store(&server(own), &server(other), is_in_join, &responses);
            assert_eq!(found.is_some(), gives_way, "{case}");
        }
    }

    #[test]
    fn the_older_copy_is_the_clone() {
        let copy = |run, (regression_counter, has_started)| {
            let mut copy = server("a1");
            copy.profile.run = run;
            copy.report = Some(Report {
                regression_counter,
                has_started,
                ..Report::default()
            });
            copy
        };
        for (own, other, expected) in [
            (1, (2, false), true),
            (2, (2, true), true),
            (2, (2, false), false),
            (2, (1, true), false),
        ] {
            let responses = [(String::new(), Ok(copy(2, other)))].into();
            assert_eq!(
                is_clone(&copy(1, (own, false)), &responses),
                expected,
                "{own} {other:?}"
            );
        }
    }
}
