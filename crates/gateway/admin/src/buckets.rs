//! Lists and summaries of buckets.

use admin_api::AdminError;
use admin_api::buckets::summary::{BucketList, BucketPage, BucketSummary, WhichSummary};
use admin_api::buckets::usage::UsageQuery;
use admin_api::caller::AdminPermission;
use admin_api::endpoints::requests::{Nothing, WhichBucket};
use admin_api::endpoints::{BUCKET_POLICY, HISTORIES, HISTORY, USAGE};
use domain::BucketName;
use s3::diagnostics::summary::Subject;

use crate::context::{Call, Outcome, failed};

/// No further page of buckets is read once the response has this many entries.
const ENOUGH: usize = 1000;

/// Maximum length of a prefix, which is also the maximum length of an object key.
const MAX_PREFIX: usize = 1024;

pub async fn list(call: Call, page: BucketPage, _: Nothing) -> Outcome<BucketList> {
    let histories = call.admin.fetch(&HISTORIES).await?;
    let mut list = BucketList::default();
    let mut after = page.after;
    while list.buckets.len() < ENOUGH {
        let page = call
            .s3_service
            .store
            .bucket_page(after)
            .await
            .map_err(failed)?;
        let Some((last, _)) = page.last() else {
            return Ok(list);
        };
        after = Some(last.to_string());
        for (name, bucket) in &page {
            // A bucket's history keeps its replaced objects.
            let has_history = histories.iter().any(|other| other == name.as_str());
            list.buckets
                .extend(Subject::new(name.as_str(), bucket).listed(&call.who, has_history));
            tokio::task::yield_now().await;
        }
    }
    // Continue after the last bucket that is shown. The last bucket that was read can belong to
    // another account, and its name must not leak.
    list.next = list.buckets.last().map(|bucket| bucket.name.clone());
    Ok(list)
}

pub async fn summary(call: Call, which: WhichSummary, _: Nothing) -> Outcome<BucketSummary> {
    let name =
        BucketName::parse(&which.bucket).map_err(|error| AdminError::Invalid(error.to_string()))?;
    if which.prefix.len() > MAX_PREFIX {
        return Err(AdminError::Invalid(format!("a prefix has at most {MAX_PREFIX} bytes")).into());
    }
    let store = &*call.s3_service.store;
    let bucket = store.bucket(&name).await.map_err(failed)?;
    let since = restorable_since(&call, &name).await?;
    let subject = Subject::new(name.as_str(), &bucket);
    let mut summary = subject
        .summary(store, &call.who, &which.prefix, since.is_some())
        .await
        .map_err(failed)?;
    summary.restorable_since = since;
    summary.website_url = (call.website_url)(name.as_str());

    if call.who.permission >= AdminPermission::Monitor || summary.access.is_some() {
        let query = UsageQuery {
            bucket: Some(which.bucket),
            after: None,
        };
        summary.quota = call
            .admin
            .query(&USAGE, &query)
            .await?
            .buckets
            .pop()
            .map(|usage| usage.quota);
        summary.redundancy = Some(
            call.admin
                .query(&BUCKET_POLICY, &WhichBucket::new(&name))
                .await?,
        );
    }
    Ok(summary)
}

async fn restorable_since(call: &Call, name: &BucketName) -> Outcome<Option<String>> {
    Ok(call
        .admin
        .query(&HISTORY, &WhichBucket::new(name))
        .await?
        .restorable_since)
}
