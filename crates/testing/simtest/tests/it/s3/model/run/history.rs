//! Keeps each past state of a bucket, compares its feed with them, and restores to any of them. A
//! feed is the ordered list of a bucket's changes, and a history is a feed that also keeps the
//! replaced objects.

use admin_api::buckets::history::{HistoryChange, HistoryReport};
use s3_wire::changes::ChangesPage;

use super::*;
use crate::s3::model::rules::Noise;
use crate::s3::model::state::KEYS;

/// The current objects of a bucket at a place in its feed.
#[derive(Clone)]
pub struct Past {
    pub cursor: String,
    pub objects: [Option<Version>; KEYS.len()],
}

/// The limits of a history.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    seconds: u64,
    changes: u64,
    is_strict: bool,
    /// The limit in bytes, or 0 for none.
    bytes: u64,
}

/// Limits that no test run reaches.
const WIDE: Limits = Limits {
    seconds: 86_400,
    changes: 1_000_000,
    is_strict: false,
    bytes: 0,
};

impl Limits {
    fn change(self, now: bool) -> Option<HistoryChange> {
        Some(HistoryChange::Keep {
            seconds: Some(self.seconds),
            max_changes: Some(self.changes),
            is_strict: Some(self.is_strict),
            max_bytes: Some(self.bytes),
            now,
        })
    }
}

impl World {
    /// Begins the history of a bucket, or restores the bucket if it has one.
    pub(super) async fn use_history(&mut self) -> Checked {
        let name = *self.random.pick(&state::BUCKETS);
        let pasts = self.pasts.as_ref().and_then(|all| all.get(name));
        if let Some(past) = pasts.map(|all| self.random.pick(all).clone()) {
            return self.near_limits(name, &past).await;
        }
        if self.state.contains_key(name) {
            self.steps.push(format!("{name} gets a history"));
            self.change_history(name, WIDE.change(false)).await?;
            let past = self.past(name, self.page(name, "").await?.cursor);
            self.pasts.get_or_insert_default().insert(name, vec![past]);
        }
        Ok(())
    }

    /// Restores a bucket whose history is at a limit. The history must lose nothing.
    async fn near_limits(&mut self, name: Name, past: &Past) -> Checked {
        let before = self.change_history(name, None).await?;
        let changes = before.changes.max(1);
        let spare = self.random.below(3);
        let limits = *self.random.pick(&[
            WIDE,
            Limits { changes, ..WIDE },
            Limits {
                changes: changes + spare,
                is_strict: true,
                ..WIDE
            },
            Limits {
                bytes: before.kept_bytes + 1 + 700 * spare,
                ..WIDE
            },
            // A limit that is lowered by mistake, and raised again within ten minutes.
            Limits {
                seconds: 1,
                changes: 1,
                ..WIDE
            },
        ]);
        self.steps
            .push(format!("the history of {name} gets {limits:?}"));
        self.change_history(name, limits.change(false)).await?;

        if limits.bytes > 0 {
            self.write_within(name, limits.bytes).await?;
        }
        self.restore_and_undo(name, past, limits.is_strict.then_some(limits.changes))
            .await?;

        // Earlier restores keep the history from being trimmed. End that protection, so that the
        // next restore must protect its changes by itself.
        self.change_history(name, WIDE.change(true)).await?;
        let oldest = &self.pasts.as_ref().unwrap()[name][0].cursor;
        let page = self
            .page(name, &format!("&history=true&after={oldest}"))
            .await;
        page.map(drop)
            .map_err(|why| format!("a restore has shortened the history: {why}"))
    }

    /// Overwrites an object. That must succeed if it fits into the history, and never exceed it.
    async fn write_within(&mut self, name: Name, most: u64) -> Checked {
        let step = self.overwrite(name);
        let size = self.state[name]
            .current(step.key)
            .and_then(|version| version.size)
            .unwrap_or(0);
        let may_fail = self.change_history(name, None).await?.kept_bytes + size > most;
        let response = self.send(&step, None).await.unwrap();
        self.evaluate(&step, response, may_fail).await?;
        match self.change_history(name, None).await?.kept_bytes {
            kept if kept > most => Err(format!("the history keeps {kept} of {most} bytes")),
            _ => Ok(()),
        }
    }

    pub(super) fn overwrite(&mut self, bucket: Name) -> Step {
        Step {
            user: draw::owner(&self.state[bucket]),
            member: None,
            gateway: 0,
            bucket,
            key: self.random.pick::<Name>(&KEYS),
            sse: None,
            action: Action::NativePut(Noise(self.random.below(8), 700)),
        }
    }

    /// Ends the history of a bucket that `step` deletes, or waits until it has expired.
    pub(super) async fn before_removal(&mut self, step: &Step, waits: bool) -> Checked {
        let pasts = self
            .pasts
            .as_mut()
            .filter(|_| matches!(step.action, Action::DeleteBucket));
        if pasts.and_then(|all| all.remove(step.bucket)).is_none() {
            return Ok(());
        }
        self.steps
            .push(format!("the history of {} ends", step.bucket));
        let change = if waits {
            Limits { seconds: 1, ..WIDE }.change(true)
        } else {
            Some(HistoryChange::Off)
        };
        let mut report = self.change_history(step.bucket, change).await?;
        for _ in 0..10 {
            if (report.changes, report.kept_objects, report.kept_bytes) == (0, 0, 0) {
                return Ok(());
            }
            // waits: in simulated time, until the changes have expired.
            sleep(SETTLE).await;
            report = self.change_history(step.bucket, None).await?;
        }
        Err(format!("the history does not expire: {report:?}"))
    }

    /// Checks that the new changes of each feed lead from the last state to the current one.
    pub(super) async fn replay_feeds(&mut self) -> Checked {
        let all = self.pasts.iter().flatten();
        let lasts: Vec<_> = all
            .map(|(name, moments)| (*name, moments[moments.len() - 1].clone()))
            .collect();
        for (name, last) in lasts {
            let page = self.page(name, &format!("&after={}", last.cursor)).await?;
            let now = self.past(name, page.cursor);
            for (nth, key) in KEYS.into_iter().enumerate() {
                let sizes = [&last, &now].map(|moment| {
                    moment.objects[nth]
                        .as_ref()
                        .and_then(|version| version.size)
                });
                let changes = page
                    .changes
                    .iter()
                    .filter(|change| change.key == key && change.before != change.after);
                let is_right = match changes.collect::<Vec<_>>()[..] {
                    [] => last.objects[nth] == now.objects[nth],
                    [one] => {
                        sizes
                            == [&one.before, &one.after]
                                .map(|side| side.as_ref().map(|summary| summary.size))
                    }
                    _ => false,
                };
                if !is_right {
                    return Err(format!("the feed of {name}/{key} has {:?}", page.changes));
                }
            }
            if now.cursor != last.cursor {
                self.pasts
                    .get_or_insert_default()
                    .entry(name)
                    .or_default()
                    .push(now);
            }
        }
        Ok(())
    }

    pub(super) fn past(&self, name: Name, cursor: String) -> Past {
        let objects = KEYS.map(|key| self.state[name].current(key).cloned());
        Past { cursor, objects }
    }

    pub(super) async fn page(&self, name: Name, query: &str) -> Checked<ChangesPage> {
        let head = format!(
            "{} GET /{name}?changes{query}",
            draw::owner(&self.state[name])
        );
        let service = &self.gateways[0].service;
        let response = service
            .router
            .clone()
            .oneshot(service.request(&head, Bytes::new()));
        let body = to_bytes(response.await.unwrap().into_body(), usize::MAX)
            .await
            .unwrap();
        serde_json::from_slice(&body).map_err(|_| format!("{head}: {body:?}"))
    }

    pub(super) async fn change_history(
        &self,
        name: Name,
        change: Option<HistoryChange>,
    ) -> Checked<HistoryReport> {
        let name = domain::BucketName::parse(name).unwrap();
        let report = leader_of(&self.cluster)
            .history(&name, change.as_ref())
            .await;
        report.map_err(|error| format!("{change:?}: {error}"))
    }
}
