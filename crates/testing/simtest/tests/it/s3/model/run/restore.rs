//! Restores a bucket with the plan of `kvfs restore`. Whatever its dry run promises must happen.

use cli::restore_plan::{Action as Planned, BucketRestorePlan, ChangedKeys};
use s3_wire::changes::RevertRequest;

use super::history::Past;
use super::*;
use crate::s3::model::state::{KEYS, NEW};

impl World {
    /// Restores, and perhaps undoes that. `strict` is the limit of a strict history.
    pub(super) async fn restore_and_undo(
        &mut self,
        name: Name,
        past: &Past,
        strict: Option<u64>,
    ) -> Checked {
        let before = self.past(name, self.page(name, "").await?.end);
        self.restore(name, past, strict, false).await?;
        if self.random.chance(300) {
            self.steps.push("the restore is undone:".into());
            self.restore(name, &before, strict, true).await?;
        }
        Ok(())
    }

    async fn restore(
        &mut self,
        name: Name,
        past: &Past,
        strict: Option<u64>,
        is_undo: bool,
    ) -> Checked {
        let mut plan = self.plan(name, past, is_undo).await?;
        let refusal = plan.decide();
        let changes = self.change_history(name, None).await?.changes;
        let fits = strict.is_none_or(|most| changes + plan.keys.len() as u64 <= most);
        let is_possible = fits && self.is_possible(name, past, &plan);
        // With suspended versioning, an old version `null` blocks the restore of its own key only.
        let is_blocked = |key: &cli::restore_plan::PlannedKey| {
            key.error
                .as_ref()
                .is_some_and(|error| error.message.contains("old version null"))
        };
        if !is_possible && plan.keys.iter().any(is_blocked) {
            return Ok(());
        }
        if plan.allowed().count() != if is_possible { plan.keys.len() } else { 0 } {
            return Err(format!(
                "the dry run has {:?}; possible: {is_possible}",
                plan.keys
            ));
        }
        if let Some(refusal) = refusal {
            self.steps
                .push(format!("{name} is not restored: {refusal:?}"));
            return Ok(());
        }

        // Each key has a request of its own, so that its version gets its own log position.
        for (nth, planned) in plan.keys.iter().enumerate() {
            let (key, then) = past.of(&planned.key);
            if !self
                .revert(name, key, then, &plan.request(nth..nth + 1, false))
                .await?
            {
                return Ok(());
            }
            if planned.action != Planned::Delete {
                let version = self.state[name].keys[key][0].clone();
                self.check_redundancy(name, key, &version).await?;
            }
        }

        for (key, then) in KEYS.map(|key| past.of(key)) {
            // A version gets the default retention and encryption of its bucket, if it had none.
            let shown = |version: &Version| {
                let retention = then.and_then(|then| then.retention).and(version.retention);
                let is_encrypted =
                    version.is_encrypted && then.is_some_and(|then| then.is_encrypted);
                let bytes = self.contents[&Owner::Version(version.at)].clone();
                (
                    bytes,
                    version.tag.clone(),
                    is_encrypted,
                    version.is_held,
                    retention,
                )
            };
            let now = self.state[name].current(key);
            if now.map(shown) != then.map(shown) {
                return Err(format!("{name}/{key} is {now:?}, and not {then:?}"));
            }
        }
        Ok(())
    }

    /// Returns the plan after its dry run.
    async fn plan(&self, name: Name, past: &Past, is_undo: bool) -> Checked<BucketRestorePlan> {
        let page = self
            .page(name, &format!("&history=true&after={}", past.cursor))
            .await?;
        let mut changed = ChangedKeys::default();
        for change in page
            .changes
            .into_iter()
            .filter(|change| !is_undo || change.restored.is_some())
        {
            changed.add(change);
        }
        let mut plan = changed.plan(page.start, true);

        let all = 0..plan.keys.len();
        let head = format!("{} POST /{name}?revert", draw::owner(&self.state[name]));
        let service = &self.gateways[0].service;
        let body = serde_json::to_vec(&plan.request(all.clone(), true)).unwrap();
        let response = service
            .router
            .clone()
            .oneshot(service.request(&head, body))
            .await
            .unwrap();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        plan.record_dry_run(
            all,
            serde_json::from_slice(&body).map_err(|_| format!("{head}: {body:?}"))?,
        );
        Ok(plan)
    }

    /// Returns whether the model allows the two keys of a plan in any order.
    fn is_possible(&self, name: Name, past: &Past, plan: &BucketRestorePlan) -> bool {
        let mut keys: Vec<_> = plan
            .keys
            .iter()
            .map(|planned| past.of(&planned.key))
            .collect();
        (0..KEYS.len()).any(|_| {
            keys.reverse();
            let mut bucket = self.state[name].clone();
            keys.iter()
                .all(|(key, then)| bucket.restore(key, *then).is_some())
        })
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
            .service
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
            .map_err(|error| error.to_string())?;
        let end = self.cluster.clock().wall_ms() + DAY_MS;
        let default_ends = end - 60_000..end + 1;
        let (masked, created) = state::mask_new(&observed, &self.state, default_ends.clone());
        let mut like = then.cloned();
        let retention = like.as_mut().and_then(|version| version.retention.as_mut());
        if let Some(retention) =
            retention.filter(|retention| default_ends.contains(&retention.until_ms))
        {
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
            Response::Refused(_) => is_unchanged && is_disturbed,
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
}

impl Past {
    fn of(&self, key: &str) -> (Name, Option<&Version>) {
        let nth = KEYS.iter().position(|known| *known == key).unwrap();
        (KEYS[nth], self.objects[nth].as_ref())
    }
}
