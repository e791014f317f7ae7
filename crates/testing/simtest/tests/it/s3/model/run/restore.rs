//! Restores a bucket with the plan of `kvfs restore`. Whatever its dry run promises must happen.

use cli::restore_plan::{BucketRestorePlan, Candidates, PlannedKey};
use domain::feed::ONLY_RESTORES;
use s3_wire::plans::PlanRequest;
use s3_wire::plans::restore::{
    self as wire, Action as Planned, Applied, Apply, Goal, HistoryGoal, Reach, Scan, Token,
};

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
        let (plan, mut state) = self.plan(name, past, is_undo).await?;
        let changes = self.change_history(name, None).await?.changes;
        let fits = strict.is_none_or(|most| changes + plan.keys.len() as u64 <= most);
        let is_possible = fits && self.is_possible(name, past, &plan);
        // With suspended versioning, an old version `null` blocks the restore of its own key only.
        let is_blocked = |key: &PlannedKey| {
            let error = key.planned.error.as_ref();
            error.is_some_and(|error| error.message.contains("old version null"))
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
        if let Some(refusal) = &plan.refusal {
            self.steps
                .push(format!("{name} is not restored: {refusal:?}"));
            return Ok(());
        }

        // Each key has a request of its own, so that its version gets its own log position.
        for PlannedKey { key, planned, .. } in &plan.keys {
            let (key, then) = past.of(key);
            let request = Apply {
                state,
                steps: vec![planned.step.clone()],
            };
            let Some(next) = self.revert(name, key, then, &request).await? else {
                return Ok(());
            };
            state = next;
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

    /// Returns the checked plan, and the state for its first step.
    async fn plan(
        &self,
        name: Name,
        past: &Past,
        is_undo: bool,
    ) -> Checked<(BucketRestorePlan, Token)> {
        let end = self.page(name, "").await?.end;
        let scope = wire::Scope {
            prefix: String::new(),
            reach: Reach::Name,
        };
        let goal = Goal::History(HistoryGoal {
            start: wire::Start::After(past.cursor.clone()),
            until: is_undo.then(|| end + ONLY_RESTORES),
            only_deletes: false,
            deletes_new: true,
        });
        let page = self.ask_plan(name, &Scan::Begin { scope, goal }).await?;
        let mut candidates = Candidates::default();
        candidates.add(page.candidates);
        let keys = candidates.into_keys();
        let mut plan = BucketRestorePlan::default();
        if keys.is_empty() {
            return Ok((plan, page.state));
        }

        let request = wire::Check {
            state: page.state,
            keys: keys.iter().map(|key| key.ends.clone()).collect(),
        };
        let checked = self.ask_plan(name, &request).await?;
        plan.add(name, &keys, checked.keys);
        plan.arrange(checked.decision);
        Ok((plan, checked.state))
    }

    async fn ask_plan<R: PlanRequest>(&self, name: Name, request: &R) -> Checked<R::Response> {
        let head = self.plan_head::<R>(name);
        let service = &self.gateways[0].service;
        let body = serde_json::to_vec(request).unwrap();
        let sending = service.router.clone().oneshot(service.request(&head, body));
        let body = sending.await.unwrap().into_body();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        serde_json::from_slice(&body).map_err(|_| format!("{head}: {body:?}"))
    }

    fn plan_head<R: PlanRequest>(&self, name: Name) -> String {
        let owner = draw::owner(&self.state[name]);
        format!("{owner} PUT /{name}?kvfs-plan&name={}", R::NAME)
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

    /// Sends a request, perhaps with a fault, and compares its effect. Returns the state for the
    /// next step, if the request had an effect.
    async fn revert(
        &mut self,
        name: Name,
        key: Name,
        then: Option<&Version>,
        request: &Apply,
    ) -> Checked<Option<Token>> {
        let gateway = self.random.pick(&self.gateways);
        let message = Message {
            head: self.plan_head::<Apply>(name),
            body: serde_json::to_vec(request).unwrap(),
        };
        let sending = gateway
            .service
            .router
            .clone()
            .oneshot(gateway.request(message, None));
        let (send_state, next_state) = std::sync::mpsc::channel();
        let response = tokio::spawn(async move {
            let (head, body) = sending.await.unwrap().into_parts();
            let text = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
            match serde_json::from_str::<Applied>(&text) {
                Ok(applied) if applied.outcomes[0].error.is_none() => {
                    send_state.send(applied.state).unwrap();
                    Response::Success
                }
                _ if head.status.is_server_error() => Response::Unknown(text),
                _ => Response::Refused(text),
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
        // If the response is lost, the next step continues from the earlier state.
        let next = next_state.try_recv();
        Ok(is_done.then(|| next.unwrap_or_else(|_| request.state.clone())))
    }
}

impl Past {
    fn of(&self, key: &str) -> (Name, Option<&Version>) {
        let nth = KEYS.iter().position(|known| *known == key).unwrap();
        (KEYS[nth], self.objects[nth].as_ref())
    }
}
