//! When a client waits for a replication rule, the target site must confirm the rule's progress.

use admin_api::recovery::offsite::OperatorRequest;
use domain::feed::sites::RollbackChoice;
use s3_wire::settings::replication::{Report, RuleReport};
use sim::cluster::on_one_thread;

use super::{Site, Sites};
use crate::support::{SECOND, pass};

impl Site {
    /// Returns the report of a bucket's first rule, after a contact with each target.
    pub(super) async fn confirmed_report(&self, bucket: &str) -> RuleReport {
        let head = format!("GET /{bucket}?replication-status&contact=");
        let report: Report = serde_json::from_str(&self.ok(&head, "").await.body).unwrap();
        report.rules.into_iter().next().unwrap()
    }

    /// Waits as `kvfs bucket replicate --wait` does, for far less than the pause of an idle rule.
    async fn until_confirmed(&self) {
        for _ in 0..20 {
            let rule = self.confirmed_report("docs").await;
            if rule.problem.is_none() && !rule.is_comparing && rule.waiting == 0 {
                return;
            }
            pass(SECOND).await;
        }
        panic!("{:?}", self.confirmed_report("docs").await);
    }
}

#[test]
fn a_wait_after_catching_up_ends_only_when_the_later_changes_have_arrived() {
    on_one_thread(async {
        let sites = Sites::rolled_back().await;
        let [restored, other] = [&sites.all[0], &sites.all[1]];
        assert!(
            restored
                .order(OperatorRequest::ResumeWithChoice(RollbackChoice::CatchUp))
                .await
        );
        let stored = other.reports_of("docs").await.remove(0);
        assert!(
            stored.problem.is_none() && !stored.is_comparing,
            "{stored:?}"
        );
        assert_eq!(restored.content("k").await, "good");

        other.until_confirmed().await;
        assert_eq!(restored.content("k").await, "bad");
    });
}

#[test]
fn a_target_that_awaits_the_choice_after_a_rollback_confirms_nothing() {
    on_one_thread(async {
        let sites = Sites::rolled_back().await;
        let problem = sites.all[1].confirmed_report("docs").await.problem.unwrap();
        assert!(problem.contains("--catch-up"), "{problem}");
    });
}

#[test]
fn a_confirmation_costs_one_request_and_needs_a_response() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let source = &sites.all[0];
        source.put("k", "x").await;
        sites.settle().await;
        pass(3 * SECOND).await;
        let probes = sites.links.state.lock().probes;
        let changed_at = source.rules().await[0].progress.changed_at;
        assert_eq!(source.confirmed_report("docs").await.problem, None);
        assert_eq!(sites.links.state.lock().probes, probes + 1);
        assert_eq!(source.rules().await[0].progress.changed_at, changed_at);

        sites.links.cut(0, 1);
        let of_other = "GET /docs?replication-status&contact=site-2";
        let report: Report = serde_json::from_str(&source.ok(of_other, "").await.body).unwrap();
        assert_eq!(report.rules[0].problem, None);
        assert!(source.confirmed_report("docs").await.problem.is_some());
        sites.links.mend();
        source.until_confirmed().await;
    });
}
