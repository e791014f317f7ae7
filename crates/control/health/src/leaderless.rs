//! What a server reports in `kvfs status` while there is no leader: its peers, the voters, and the
//! operator's next step.

use std::collections::BTreeSet;

use admin_api::endpoints::responses::DiskCondition;
use admin_api::status::data_health::{DataHealth, HealthCode};
use admin_api::status::servers::LocalStatus;
use admin_api::status::warning::Step;
use domain::failure_forecast::{Store, Voter};
use domain::member::server_of;
use membership::{Report, Roster, lost_disks};

use crate::remedy::Remedy;

/// Builds the status that a server reports without a leader. `has_cluster` says whether any server
/// that responds has ever belonged to a cluster.
pub fn status(roster: &Roster, has_cluster: bool) -> LocalStatus {
    let none = Report::default();
    let own = roster
        .up
        .get(&roster.own)
        .map_or(&none, |peer| &peer.report);
    let reports = roster.up.iter().map(|(name, peer)| (name, &peer.report));
    let (newest_name, newest) = reports
        .filter(|(_, report)| report.log.is_some())
        .max_by_key(|(_, report)| (report.leads, !is_former_only_voter(report), report.log))
        .unwrap_or((&roster.own, own));
    let leader = roster
        .up
        .iter()
        .find(|(_, peer)| peer.report.leads)
        .map(|(name, _)| name.clone());

    // A server that is still opening its log may be leading without saying so.
    let may_lead = roster
        .up
        .values()
        .any(|peer| peer.member.is_some() && peer.report.log.is_none());
    let lineage = own.lineage.as_ref();
    let is_stopped = own.stopped_for.is_some()
        || lineage
            .is_some_and(|lineage| lineage.rival_generation.is_some() || lineage.is_waiting());
    let problem = if leader.is_some() || may_lead || !has_cluster || is_stopped {
        own.unready.as_ref().map(|why| {
            (
                format!("server {} is not ready: {why}", roster.own),
                own.remedy
                    .clone()
                    .filter(|_| is_stopped || leader.is_some()),
            )
        })
    } else {
        Some(without_leader(roster, newest_name, newest))
    };

    let listed: BTreeSet<_> = roster.up.keys().chain(&newest.expects).collect();
    LocalStatus {
        server: roster.own.clone(),
        health: None,
        leader,
        verdict: problem.map(|(headline, next)| DataHealth {
            code: HealthCode::Unavailable,
            headline,
            copies: None,
            next,
        }),
        servers: listed
            .into_iter()
            .map(|name| roster.state_of(name, &newest.members))
            .collect(),
    }
}

/// Returns whether a server has withdrawn because it was set back to a time when it was the only
/// voter. Its log can look newer than the real one, but does not know the real voters.
fn is_former_only_voter(report: &Report) -> bool {
    let mut voters = report.members.iter().filter(|member| member.voter);
    matches!((voters.next(), voters.next()), (Some(only), None) if only.rolled_back.is_some())
}

/// Returns the cause and the next step. `newest` is the report of the server `name`, which has the
/// newest log.
fn without_leader(roster: &Roster, name: &str, newest: &Report) -> (String, Option<Step>) {
    // A server that has joined a moment ago has a log without any entry.
    if newest.log.is_none() || newest.members.is_empty() {
        let servers = roster.up.keys().chain(roster.newcomers.keys());
        let servers = BTreeSet::from_iter(servers.map(String::as_str));
        let advice = "start all servers with their data directories";
        let step = recovery_step(roster, &servers, advice, "those");
        return (
            "no server that responds has the metadata".into(),
            Some(step),
        );
    }

    // Without a leader, only a former only voter itself reports that it has withdrawn.
    let has_left = |address: &str| {
        let server = server_of(address).and_then(|name| roster.up.get(name));
        server.is_some_and(|peer| is_former_only_voter(&peer.report))
    };
    let voters = newest
        .members
        .iter()
        .filter(|member| member.voter)
        .map(|member| Voter {
            server: member.server().unwrap_or(&member.addr).into(),
            works: roster.has(member) && member.rolled_back.is_none() && !has_left(&member.addr),
            has_space: true,
        });
    let store = Store {
        voters: voters.collect(),
        ..Store::default()
    };
    let Some(mut cause) = store.without(|_| false).reasons.pop() else {
        return (
            "enough servers respond, and they are electing a leader".into(),
            None,
        );
    };

    let mut advice = BTreeSet::new();
    for Voter { server, .. } in store.voters.iter().filter(|voter| !voter.works) {
        let (problem, remedy) = if is_running(roster, server) {
            (
                "has lost its metadata",
                "bring the data directories back, one server at a time",
            )
        } else {
            (
                "does not respond",
                "start the other servers, or repair the network",
            )
        };
        cause += &format!("; {server} {problem}");
        advice.insert(remedy);
    }

    let servers = newest.expects.iter().map(String::as_str);
    let servers = BTreeSet::from_iter(servers.chain([name]));
    let advice = Vec::from_iter(advice).join("; ");
    let step = recovery_step(roster, &servers, &advice, "they");
    (cause, Some(step))
}

fn is_running(roster: &Roster, name: &str) -> bool {
    roster.up.contains_key(name) || roster.newcomers.contains_key(name)
}

/// Returns the step that leads to a recovery of the store with these `servers`. It begins with the
/// harmless `advice`, to whose subject the `pronoun` refers.
fn recovery_step(roster: &Roster, servers: &BTreeSet<&str>, advice: &str, pronoun: &str) -> Step {
    if let Some(step) = preparation(roster, servers, advice) {
        return step;
    }
    let lost = Vec::from_iter(servers.iter().flat_map(|name| lost_values(roster, name)));
    let verb = match lost.as_slice() {
        [] => {
            let condition = format!("If {pronoun} are lost");
            return Remedy::Recover.after(format!(
                "{advice}. {condition}, rebuild the metadata from the disks with"
            ));
        }
        [disk] if disk.contains(':') => "is",
        _ => "are",
    };
    Remedy::RecoverWithout(lost.clone()).after(format!(
        "{advice}. Only if {} {verb} gone for good, give up whatever no other disk has, and \
             recover the store with",
        lost_disks::describe(&lost)
    ))
}

/// Returns a step that must come before a recovery, because the recovery could not read disks that
/// are probably intact.
fn preparation(roster: &Roster, servers: &BTreeSet<&str>, advice: &str) -> Option<Step> {
    for &name in servers {
        let newcomer = roster.newcomers.get(name);
        if !roster.up.contains_key(name) && newcomer.is_some_and(|server| server.has_data) {
            return Some(Remedy::ShowSecret.after(format!(
                "{advice}. A recovery needs the disks of {name}, which lacks the cluster \
                     secret. So before a recovery, restart {name} with KVFS_CLUSTER_SECRET set to \
                     the output of"
            )));
        }
        let peer = roster.up.get(name).into_iter();
        let mut mounts = peer.flat_map(|peer| &peer.report.mounts);
        if let Some(mount) = mounts.find(|mount| mount.condition == DiskCondition::NotMounted) {
            return Some(Remedy::PlanRecovery.after(format!(
                "{advice}. {name}:{} is not mounted, so mount its disk, or a new one if that \
                     disk is lost, and restart {name}. To see what a recovery without that disk \
                     would lose, run",
                mount.path
            )));
        }
    }
    None
}

/// Returns the values of `--lost` for the disks of a server that a recovery cannot read.
fn lost_values(roster: &Roster, name: &str) -> BTreeSet<String> {
    let Some(peer) = roster.up.get(name) else {
        return BTreeSet::from([name.to_string()]);
    };
    let mounts = peer.report.mounts.iter();
    let lacking = mounts.filter(|mount| lost_disks::lacks_disk(mount));
    BTreeSet::from_iter(lacking.map(|mount| lost_disks::value_of_mount(name, mount)))
}

#[cfg(test)]
mod tests {
    use admin_api::endpoints::responses::Mount;
    use admin_api::status::CoordInfo;
    use domain::member::server_address;

    use super::*;
    use membership::admission::Description;
    use membership::{LogEnd, Peer};

    /// Returns what the server `c` sees of the voters `a`, `b` and `c`, each of which has the disk
    /// `/d`. Each word of `states` describes one of them.
    fn roster(states: &str) -> Roster {
        let servers = ["a", "b", "c"];
        let member = |(node, name): (u64, &str)| CoordInfo {
            node,
            addr: server_address(name),
            voter: true,
            leader: false,
            lag: None,
            rolled_back: None,
        };
        let mut roster = Roster {
            own: "c".into(),
            ..Roster::default()
        };
        for ((node, name), state) in (1..).zip(servers).zip(states.split(' ')) {
            let condition = match state {
                "down" => continue,
                "waits" | "waits+data" => {
                    let description = Description {
                        has_data: state == "waits+data",
                        ..Description::default()
                    };
                    roster.newcomers.insert(name.into(), description);
                    continue;
                }
                "new" => DiskCondition::Empty,
                "bare" => DiskCondition::NotMounted,
                "log+dead" => DiskCondition::Dead,
                _ => DiskCondition::Good,
            };
            let mut peer = Peer::default();
            peer.report.mounts.push(Mount {
                slot: 1,
                path: "/d".into(),
                condition,
                ..Mount::default()
            });
            if state.starts_with("log") {
                let others = servers.into_iter().filter(|other| *other != name);
                peer.member = Some(node);
                peer.report.expects = others.map(String::from).collect();
                peer.report.members = (1..).zip(servers).map(member).collect();
                peer.report.log = Some(LogEnd {
                    generation: 1,
                    term: 1,
                    index: 1,
                });
            }
            roster.up.insert(name.into(), peer);
        }
        roster
    }

    #[test]
    fn a_former_only_voter_does_not_hide_a_voter_that_is_down() {
        let mut roster = roster("log down log");
        let snapshot = &mut roster.up.get_mut("a").unwrap().report;
        snapshot.members.truncate(1);
        snapshot.members[0].rolled_back = Some("it was set back".into());
        snapshot.log.as_mut().unwrap().term = 2;

        let verdict = status(&roster, true).verdict.unwrap();
        assert!(
            verdict.headline.contains("b does not respond"),
            "{verdict:?}"
        );
    }

    #[test]
    fn a_lost_majority_gets_the_command_that_works() {
        #[rustfmt::skip]
        let table = [
            // case                      a, b and c              after `kvfs cluster`
            ("silent servers",           "down down log",        "recover --lost a,b"),
            ("lost data directories",    "disk disk log",        "recover"),
            ("replaced drives",          "new new log",          "recover --lost a:/d,b:/d"),
            ("one of each",              "new down log",         "recover --lost a:/d,b"),
            ("a survivor's disk fails",  "new disk log+dead",    "recover --lost a:/d,c:/d"),
            ("no metadata at all",       "new new disk",         "recover --lost a:/d,b:/d"),
            ("a drive is not mounted",   "new bare log",         "recover --dry-run"),
            ("the same, and b is down",  "bare down log",        "recover --dry-run"),
            ("emptied servers",          "waits waits log",      "recover --lost a,b"),
            ("disks without the secret", "new waits+data log",   "secret"),
        ];
        for (case, states, expected) in table {
            let verdict = status(&roster(states), true).verdict.unwrap();
            let step = verdict.next.unwrap();
            let command = format!("kvfs cluster {expected}");
            assert_eq!(step.command, Some(command), "{case}");
            assert_eq!(step.gives_up_data, expected.contains("--lost"), "{case}");

            // Only a server that is down may be called silent, or be started.
            let is_down = states.contains("down");
            let text = format!("{}: {}", verdict.headline, step.text);
            assert_eq!(text.contains("does not respond"), is_down, "{text}");
            assert_eq!(text.contains("start the other"), is_down, "{text}");
        }
    }

    #[test]
    fn empty_log_is_no_election() {
        let report = Report {
            log: Some(LogEnd {
                generation: 1,
                term: 0,
                index: 0,
            }),
            ..Report::default()
        };
        let roster = Roster {
            own: "b".into(),
            ..Roster::default()
        };
        let (cause, next) = without_leader(&roster, &roster.own, &report);
        assert!(
            cause.contains("has the metadata") && next.is_some(),
            "{cause}"
        );
    }
}
