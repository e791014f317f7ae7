//! Tests the limits of a history, and the safeguards that keep restores and settings from
//! shortening it. A *history* is a bucket's list of changes (its *feed*), with the replaced
//! objects. A restore protects the changes that it needs with a temporary *hold*.

use domain::change::{Change, FeedChange, NewBody, Outcome, Refusal, SetVersion};
use domain::feed::{Action, ChangeKind, Cursor, FeedRow, HOLD_MS, Problem, Reversal, Rule, Step};
use domain::level::HISTORY_LEVEL;
use meta::{Command, Reply, consistency, feed, query};

use crate::state_machine::{Cluster, name, put};

pub(crate) const WEEK: Rule = Rule {
    keep_ms: 7 * 86_400_000,
    keeps_data: true,
    max_changes: 4,
    is_strict: false,
};

pub(crate) const KEYS: [&str; 4] = ["a", "b", "c", "d"];

#[test]
fn restore_removes_no_change_from_a_full_history() {
    // Restore all keys at once, and then one key at a time, each after the previous restore's hold
    // has expired.
    for at_a_time in [4, 1] {
        let mut cluster = Cluster::all_deleted();
        for numbers in [4, 3, 2, 1].chunks(at_a_time) {
            cluster.undo(numbers).unwrap();
            cluster.pass(2 * HOLD_MS);
        }
        assert!(KEYS.iter().all(|key| cluster.letters(key).is_some()));
        assert_eq!(cluster.feed().removed, 0);

        cluster.put("e", b"e").unwrap();
        assert_eq!(cluster.feed().removed, 1, "the limit applies to clients");
    }
}

#[test]
fn delete_without_versioning_is_not_recorded_as_a_marker() {
    let cluster = Cluster::all_deleted();
    let row = feed::change(&cluster.tables, &name("a").bucket, &cluster.feed(), 1);
    assert_eq!(row.unwrap().kind, ChangeKind::Delete);
}

#[test]
fn restores_end_at_their_allowance() {
    let mut cluster = Cluster::all_deleted();
    let headroom = cluster.feed().headroom_for_restores();
    for number in 4..4 + headroom {
        cluster.undo(&[number]).unwrap();
    }
    assert!(is_full(cluster.undo(&[4 + headroom])));
    assert_eq!(cluster.feed().removed, 0);

    cluster.pass(WEEK.keep_ms);
    assert_eq!(cluster.feed().headroom_for_restores(), headroom);
}

#[test]
fn hold_keeps_changes_from_expiry_and_from_clients() {
    for floods in [false, true] {
        let mut cluster = Cluster::all_deleted();
        if !floods {
            cluster.pass(WEEK.keep_ms - 1000);
        }
        cluster.step(Step::Hold(cluster.place(1)));
        for _ in 0..10 * u8::from(floods) {
            cluster.put("e", b"e").unwrap();
        }
        cluster.pass(HOLD_MS - 1000);
        assert_eq!(cluster.feed().released, 1);

        let mut ended = cluster.clone();
        ended.step(Step::EndHold(cluster.place(1)));
        ended.pass(0);
        cluster.pass(1000);
        assert!(ended.feed().released >= 4 && cluster.feed().released >= 4);
    }
}

#[test]
fn holds_delay_expiry_by_at_most_a_day() {
    let mut cluster = Cluster::all_deleted();
    cluster.ticks_ms += WEEK.keep_ms + 86_400_000;
    cluster.step(Step::Hold(cluster.place(0)));
    cluster.pass(0);
    assert_eq!(cluster.feed().kept_versions, 0);
}

#[test]
fn stricter_rule_can_be_taken_back_for_ten_minutes() {
    for (rule, left) in [
        (
            Rule {
                keep_ms: 1000,
                ..WEEK
            },
            0,
        ),
        (
            Rule {
                keep_ms: 360_000,
                ..WEEK
            },
            0,
        ),
        (
            Rule {
                max_changes: 1,
                ..WEEK
            },
            1,
        ),
    ] {
        let mut cluster = Cluster::all_deleted();
        cluster.limit(rule, None, false);
        cluster.pass(HOLD_MS - 1000);
        assert_eq!(cluster.feed().kept_versions, 4);

        let mut at_once = cluster.clone();
        at_once.limit(rule, None, true);
        at_once.pass(0);
        assert_eq!(at_once.feed().kept_versions, left);

        let mut taken_back = cluster.clone();
        taken_back.limit(WEEK, None, false);
        taken_back.pass(HOLD_MS);
        assert_eq!(taken_back.feed().kept_versions, 4);

        cluster.pass(1000);
        assert_eq!(cluster.feed().kept_versions, left);
    }
}

#[test]
fn stricter_rule_that_loses_nothing_applies_at_once() {
    let mut cluster = Cluster::with_history(WEEK);
    cluster.limit(
        Rule {
            keep_ms: 1000,
            ..WEEK
        },
        None,
        false,
    );
    cluster.delete("a").unwrap();
    cluster.pass(1000);
    assert_eq!(cluster.feed().kept_versions, 0);
}

#[test]
fn byte_limit_refuses_clients_but_no_restore() {
    let mut cluster = Cluster::with_history(WEEK);
    cluster.limit(WEEK, Some(4), false);
    cluster.put("a", b"new").unwrap();
    cluster.delete("b").unwrap();
    assert!(is_full(cluster.put("c", b"x")));
    assert!(is_full(cluster.delete("c")));
    assert_eq!(cluster.letters("c").unwrap(), b"cc");
    cluster.put("e", b"replaces nothing").unwrap();

    cluster.undo(&[1, 2]).unwrap();
    cluster.pass(HOLD_MS);
    assert_eq!((cluster.feed().kept_bytes, cluster.feed().released), (7, 0));
}

#[test]
fn shared_body_counts_once() {
    for copies in [false, true] {
        let mut cluster = Cluster::with_history(WEEK);
        for _ in 0..20 {
            if copies {
                let (_, row) = query::object(&cluster.tables, &name("a")).unwrap().unwrap();
                cluster
                    .change(put("a", NewBody::Share(row.body), 2))
                    .unwrap();
            } else {
                cluster.tag("a");
            }
            assert_eq!(cluster.feed().kept_bytes, 2);
        }
        cluster.pass(WEEK.keep_ms);
        assert_eq!(cluster.feed().kept_bytes, 0);
    }
}

#[test]
fn changes_from_before_the_level_keep_their_count() {
    let mut cluster = Cluster::new();
    cluster.put("a", b"aa").unwrap();
    cluster.renew_as_new_gateway();
    cluster.act(Action::Keep(WEEK));
    for _ in 0..3 {
        cluster.tag("a");
    }
    cluster.run(Command::raise_level_to(HISTORY_LEVEL));
    for expected in [8, 6, 4, 2, 2] {
        cluster.tag("a");
        cluster.pass(0);
        assert_eq!(cluster.feed().kept_bytes, expected);
    }
}

#[test]
fn forgotten_objects_leave_no_size_or_etag() {
    for is_deleted in [true, false] {
        let mut cluster = Cluster::with_history(WEEK);
        cluster.put("e", b"secret").unwrap();
        if is_deleted {
            cluster.delete("e").unwrap();
        } else {
            cluster.put("e", b"x").unwrap();
        }
        let id = cluster.feed().id;
        cluster.act(Action::Forget(id, vec![1, 2]));

        let rows = feed::changes(&cluster.tables, (&name("e").bucket, id), 0, 9).unwrap();
        let told = rows
            .iter()
            .flat_map(|(_, change)| change.before.iter().chain(&change.after));
        let told: Vec<_> = told
            .filter(|summary| summary.size > 0 || !summary.etag.is_empty())
            .map(|summary| summary.size)
            .collect();
        assert_eq!(told, if is_deleted { vec![] } else { vec![1] });
    }
}

fn is_full<T>(result: Result<T, Refusal>) -> bool {
    matches!(
        result,
        Err(Refusal::Feed {
            problem: Problem::Full,
            ..
        })
    )
}

impl Cluster {
    /// Returns a bucket with four objects of two bytes, and an empty history.
    pub(crate) fn with_history(rule: Rule) -> Self {
        let mut cluster = Self::new();
        cluster.renew_as_new_gateway();
        for key in KEYS {
            cluster.put(key, key.repeat(2).as_bytes()).unwrap();
        }
        cluster.limit(rule, None, false);
        cluster
    }

    fn all_deleted() -> Self {
        let mut cluster = Self::with_history(WEEK);
        for key in KEYS {
            cluster.delete(key).unwrap();
        }
        cluster
    }

    /// Replaces the gateway's lease by one that states the gateway's feature level, because a feed
    /// locks out older gateways.
    pub(crate) fn renew_as_new_gateway(&mut self) {
        self.run(Command::CloseLease { lease: self.lease });
        let holder = domain::level::holder("edge");
        let Reply::Lease(lease) = self.run(Command::OpenLease { holder, known: 0 }) else {
            panic!("no lease")
        };
        self.lease = lease;
    }

    pub(crate) fn feed(&self) -> FeedRow {
        feed::of_bucket(&self.tables, &name("a").bucket)
            .unwrap()
            .unwrap()
    }

    pub(crate) fn place(&self, after: u64) -> Cursor {
        Cursor {
            generation: 1,
            feed: self.feed().id,
            after,
        }
    }

    pub(crate) fn act(&mut self, action: Action) {
        let bucket = name("a").bucket;
        assert_eq!(self.run(Command::SetFeed { bucket, action }), Reply::Done);
    }

    fn limit(&mut self, rule: Rule, max_bytes: Option<u64>, is_now: bool) {
        self.act(Action::Limit {
            rule,
            max_bytes,
            is_now,
        });
    }

    fn step(&mut self, step: Step) -> Outcome {
        self.change(Change::Feed(FeedChange::Step {
            bucket: name("a").bucket,
            settings: None,
            step,
        }))
        .unwrap()
    }

    pub(crate) fn delete(&mut self, key: &str) -> Result<Outcome, Refusal> {
        self.change(Change::DeleteObject {
            name: name(key),
            when: Default::default(),
        })
    }

    pub(crate) fn tag(&mut self, key: &str) {
        let found = query::version(&self.tables, &name(key), None)
            .unwrap()
            .unwrap();
        let set = SetVersion {
            name: name(key),
            at: found.at,
            seen: found.row.info.changed_at,
            lock: Default::default(),
            attributes: vec![1],
        };
        self.change(Change::SetVersion(set)).unwrap();
    }

    /// Undoes the changes with these numbers in one command.
    pub(crate) fn undo(&mut self, numbers: &[u64]) -> Result<(), Refusal> {
        let reversal = |number: &u64| {
            let row = feed::change(&self.tables, &name("a").bucket, &self.feed(), *number);
            Reversal {
                key: row.unwrap().key,
                first: self.place(*number),
                last: self.place(*number),
            }
        };
        let keys = numbers.iter().map(reversal).collect();
        match self.step(Step::Revert {
            keys,
            marker: Vec::new(),
        }) {
            Outcome::Reverted(results) => results.into_iter().collect(),
            other => panic!("{other:?}"),
        }
    }

    /// Lets time pass, trims the feed, and audits the tables.
    fn pass(&mut self, ms: u64) {
        self.ticks_ms += ms;
        let trim = Command::TrimFeed {
            bucket: name("a").bucket,
            feed: self.feed().id,
        };
        while self.run(trim.clone()) == Reply::More {}
        assert_eq!(consistency::check(&self.tables), Ok(Vec::new()));
    }
}
