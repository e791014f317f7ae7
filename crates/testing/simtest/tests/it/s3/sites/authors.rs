//! Authors stay at their site, and survive the restore of a backup.

use admin_api::recovery::offsite::OperatorRequest;
use domain::feed::sites::RollbackChoice;
use iam::Identities;
use sim::cluster::on_one_thread;

use super::rollbacks::CATCH_UP;
use super::{Site, Sites};
use crate::s3::authors::{add_account, authors_in};

impl Site {
    /// Returns the authors of all versions and delete markers, as the administrator sees them.
    async fn authors(&self) -> Vec<String> {
        add_account(&self.cluster, "admin").await;
        let policy = r#"{"Statement":{"Effect":"Allow","Action":"s3:ListBucketVersions",
            "Principal":{"AWS":"arn:aws:iam::admin:root"},"Resource":"arn:aws:s3:::docs"}}"#;
        self.run.store.fresh_directory().await.unwrap();
        self.ok("PUT /docs?policy", policy).await;
        let head = "GET /docs?versions x-amz-kvfs-want-author:1";
        let list = self.send_as("admin", head, Vec::new()).await;
        assert_eq!(list.status, 200, "{list:?}");
        authors_in(&list.body).into_iter().map(Into::into).collect()
    }
}

#[test]
fn replicas_show_only_that_another_site_has_sent_them() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        sites.all[0].put("a", "x").await;
        sites.all[0].upload("b", "", &["one", "two"]).await;
        sites.settle().await;
        sites.all[0].ok("DELETE /docs/a", "").await;
        sites.settle().await;
        assert_eq!(sites.all[0].authors().await, ["account alice"; 3]);
        assert_eq!(sites.all[1].authors().await, ["another site"; 3]);
    });
}

#[test]
fn a_restored_site_has_the_authors_of_its_backup() {
    let keep = OperatorRequest::ResumeWithChoice(RollbackChoice::Keep);
    // The version that the rollback has removed comes back from the other site.
    let cases = [
        (CATCH_UP, &["another site", "account alice"][..]),
        (
            keep,
            &["rollback of this site", "another site", "account alice"],
        ),
    ];
    for (choice, expected) in cases {
        on_one_thread(async {
            let sites = Sites::rolled_back().await;
            assert_eq!(sites.all[0].authors().await, ["account alice"]);
            assert!(sites.all[0].order(choice).await);
            sites.settle_after_probes().await;
            sites.settle_after_probes().await;
            assert_eq!(sites.all[0].authors().await, expected);
        });
    }
}
