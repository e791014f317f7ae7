//! Keeps each past state of a bucket, compares its feed with them, and restores to any of them.

use api::changes::{ChangesPage, RestorePlan, RevertRequest};
use api::history::{HistoryChange, HistoryReport};

use super::*;
use crate::front::tests::model::state::{KEYS, NEW};

/// The current objects of a bucket at a place in its feed.
#[derive(Clone)]
pub struct Past {
    cursor: String,
    objects: [Option<Version>; KEYS.len()],
}

fn keep(seconds: u64) -> HistoryChange {
    HistoryChange::Keep {
        seconds: Some(seconds),
        max_changes: None,
        is_strict: None,
    }
}

impl World {
    /// Begins the history of a bucket, or restores the bucket if it has one.
    pub(super) async fn use_history(&mut self) -> Checked {
        let name = *self.random.pick(&state::BUCKETS);
        let pasts = self.pasts.as_ref().and_then(|all| all.get(name));
        if let Some(past) = pasts.map(|all| self.random.pick(all).clone()) {
            return self.restore(name, &past).await;
        }
        if self.state.contains_key(name) {
            self.steps.push(format!("{name} gets a history"));
            self.change_history(name, Some(keep(86_400))).await?;
            let past = self.past(name, self.page(name, "").await?.cursor);
            self.pasts.get_or_insert_default().insert(name, vec![past]);
        }
        Ok(())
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
        let change = if waits { keep(1) } else { HistoryChange::Off };
        let mut report = self.change_history(step.bucket, Some(change)).await?;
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

    /// Checks that the new changes of each feed lead from the last state to the present one.
    pub(super) async fn replay_feeds(&mut self) -> Checked {
        let all = self.pasts.iter().flatten();
        let lasts: Vec<_> = all
            .map(|(name, it)| (*name, it[it.len() - 1].clone()))
            .collect();
        for (name, last) in lasts {
            let page = self.page(name, &format!("&after={}", last.cursor)).await?;
            let now = self.past(name, page.cursor);
            for (nth, key) in KEYS.into_iter().enumerate() {
                let sizes = [&last, &now].map(|it| it.objects[nth].as_ref().and_then(|it| it.size));
                let changes = page
                    .changes
                    .iter()
                    .filter(|it| it.key == key && it.before != it.after);
                let is_right = match changes.collect::<Vec<_>>()[..] {
                    [] => last.objects[nth] == now.objects[nth],
                    [one] => {
                        sizes == [&one.before, &one.after].map(|it| it.as_ref().map(|it| it.size))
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

    /// Restores each key with a request of its own, so that its version has an own position.
    async fn restore(&mut self, name: Name, past: &Past) -> Checked {
        let mut plan = RestorePlan::default();
        let page = self
            .page(name, &format!("&history=true&after={}", past.cursor))
            .await?;
        page.changes.into_iter().for_each(|it| plan.add(it));

        for (key, then) in KEYS.into_iter().zip(&past.objects) {
            if let Some((_, planned)) = plan.keys().find(|it| it.0 == key) {
                let changes = vec![planned.undone.clone()];
                if !self
                    .revert(name, key, then.as_ref(), &RevertRequest { changes })
                    .await?
                {
                    continue;
                }
            }
            // A version without a retention gets the default of its bucket.
            let shown = |it: &Version| {
                let retention = then.as_ref().and_then(|it| it.retention).and(it.retention);
                let bytes = self.contents[&Owner::Version(it.at)].clone();
                (
                    bytes,
                    it.tag.clone(),
                    it.is_encrypted,
                    it.is_held,
                    retention,
                )
            };
            let now = self.state[name].current(key);
            if now.map(shown) != then.as_ref().map(shown) {
                return Err(format!("{name}/{key} is {now:?}, and not {then:?}"));
            }
        }
        Ok(())
    }

    /// Sends a request, perhaps with a fault, and compares its effect. Returns whether it had one.
    async fn revert(
        &mut self,
        name: Name,
        key: Name,
        then: Option<&Version>,
        request: &RevertRequest,
    ) -> Checked<bool> {
        let gateway = self.random.pick(&self.gateways);
        let message = Message {
            head: format!("{} POST /{name}?revert", draw::owner(&self.state[name])),
            body: serde_json::to_vec(request).unwrap(),
        };
        let sending = gateway
            .front
            .router
            .clone()
            .oneshot(gateway.request(message, None));
        let response = tokio::spawn(async move {
            let (head, body) = sending.await.unwrap().into_parts();
            match String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap() {
                text if text == r#"{"errors":[null]}"# => Response::Success,
                text if head.status.is_server_error() => Response::Unknown(text),
                text => Response::Refused(text),
            }
        });
        let is_disturbed = self.random.chance(150);
        let response = if is_disturbed {
            self.disturb(response).await?
        } else {
            response.await.unwrap()
        };
        self.steps.push(format!(
            "{name}/{key} is restored as {then:?} -> {response:?}"
        ));

        let observed = state::observe(&self.gateways[0].store)
            .await
            .map_err(|it| it.to_string())?;
        let end = self.cluster.clock().wall_ms() + DAY_MS;
        let default_ends = end - 60_000..end + 1;
        let (masked, created) = state::mask_new(&observed, &self.state, default_ends.clone());
        let mut like = then.cloned();
        let retention = like.as_mut().and_then(|it| it.retention.as_mut());
        if let Some(retention) = retention.filter(|it| default_ends.contains(&it.until_ms)) {
            retention.until_ms = NEW;
        }
        let mut expected = self.state.clone();
        let is_allowed = expected
            .get_mut(name)
            .unwrap()
            .restore(key, like.as_ref())
            .is_some();

        let (is_done, is_unchanged) = (is_allowed && masked == expected, observed == self.state);
        let is_right = match response {
            Response::Success => is_done,
            Response::Refused(_) => is_unchanged && (is_disturbed || !is_allowed),
            Response::Unknown(_) => is_disturbed && (is_done || is_unchanged),
        };
        if !is_right {
            self.steps
                .push(format!("expected: {expected:?}\n   found: {masked:?}"));
            return Err(format!(
                "a restore of {name}/{key} is wrong; allowed: {is_allowed}"
            ));
        }

        self.state = observed;
        if let (Some(owner), Some(then)) = (created, then) {
            self.contents
                .insert(owner, self.contents[&Owner::Version(then.at)].clone());
            let version = self.state[name].keys[key][0].clone();
            self.read(name, key, &version).await?;
        }
        self.replay_feeds().await?;
        Ok(is_done)
    }

    fn past(&self, name: Name, cursor: String) -> Past {
        let objects = KEYS.map(|key| self.state[name].current(key).cloned());
        Past { cursor, objects }
    }

    async fn page(&self, name: Name, query: &str) -> Checked<ChangesPage> {
        let head = format!(
            "{} GET /{name}?changes{query}",
            draw::owner(&self.state[name])
        );
        let front = &self.gateways[0].front;
        let response = front
            .router
            .clone()
            .oneshot(front.request(&head, Bytes::new()));
        let body = to_bytes(response.await.unwrap().into_body(), usize::MAX)
            .await
            .unwrap();
        serde_json::from_slice(&body).map_err(|_| format!("{head}: {body:?}"))
    }

    async fn change_history(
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
