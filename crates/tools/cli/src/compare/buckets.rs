//! Reads the buckets of one store and their settings into an *inventory*, which `kvfs compare`
//! compares with that of another store. [`transfer::equality`] decides which settings are equal.

use std::fmt::Debug;

use admin_api::buckets::compression::WhichCompression;
use admin_api::buckets::summary::BucketPage;
use admin_api::buckets::usage::{BucketUsage, QuotaJson, UsageQuery};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{BUCKETS, COMPRESSION, HISTORY, USAGE};
use anyhow::Result;
use client::{HttpAdmin, S3};
use domain::BucketName;
use futures_util::{StreamExt, stream};
use transfer::equality::{NormalForm, blocks_client_keys, is_versioned, rules_in_force};

use super::inventory::{CONCURRENCY, Fields, Inventory, Item, Kind, Value, value_of};
use super::policy::Statements;
use crate::bucket::lifecycle::describe;
use crate::bucket_settings::{Settings, words};
use crate::session::Session;

/// A setting with the result of its read.
type Read = (&'static str, Result<Value>);

/// Adds the buckets of an account to an inventory. Returns their names.
pub(super) async fn read(
    session: &Session<'_>,
    account: &str,
    inventory: &mut Inventory,
) -> Result<Vec<String>> {
    let s3 = session.s3()?;
    let admin = session.admin()?;
    let what = "the quotas and the list of all buckets";
    let mut buckets: Vec<(String, Option<QuotaJson>)> = Vec::new();
    if let Some(all) = inventory.attempt(what, all_buckets(&admin).await)? {
        for usage in all {
            if usage.owner == account {
                buckets.push((usage.bucket, Some(usage.quota)));
            } else {
                inventory.other_accounts.insert(usage.owner);
            }
        }
    } else {
        if !has_account_key(&s3).await? {
            inventory.incomplete.insert(Kind::Bucket);
        }
        let names = visible_buckets(&admin, account).await?;
        buckets.extend(names.into_iter().map(|name| (name, None)));
    }

    let reads = buckets.iter().map(|(name, _)| settings(&s3, &admin, name));
    let mut results = stream::iter(reads).buffered(CONCURRENCY);
    for (name, quota) in &buckets {
        let mut fields = Fields::new();
        for (setting, result) in results.next().await.unwrap_or_default() {
            let what = format!("`{setting}` of a bucket");
            if let Some(value) = inventory.attempt(&what, result)? {
                fields.insert(setting, value);
            }
        }
        if let Some(quota) = quota {
            fields.insert("quota", value_of(quota.bytes.map(words::exact_size)));
            fields.insert("max_objects", value_of(quota.objects));
        }
        inventory.add(Kind::Bucket, name, fields);
    }
    Ok(buckets.iter().map(|(name, _)| name.clone()).collect())
}

async fn all_buckets(admin: &HttpAdmin) -> Result<Vec<BucketUsage>> {
    let mut all = Vec::new();
    let mut query = UsageQuery::default();
    loop {
        let page = admin.query(&USAGE, &query).await?;
        all.extend(page.buckets);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(all);
        }
    }
}

/// Returns whether the login has a key of the account itself, which sees all its buckets.
async fn has_account_key(s3: &S3) -> Result<bool> {
    let identity = s3.iam("GetCallerIdentity", &[]).await?;
    Ok(identity.get("Arn").ends_with(":root"))
}

async fn visible_buckets(admin: &HttpAdmin, account: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut page = BucketPage::default();
    loop {
        let list = admin.query(&BUCKETS, &page).await?;
        let own = list.buckets.into_iter();
        let own = own.filter(|bucket| bucket.owner == account);
        names.extend(own.map(|bucket| bucket.name));
        page.after = list.next;
        if page.after.is_none() {
            return Ok(names);
        }
    }
}

/// Reads each setting by itself, because the login may be allowed to read only some of them.
async fn settings(s3: &S3, admin: &HttpAdmin, name: &str) -> Vec<Read> {
    let bucket = Settings::of(s3, name);
    let versions = bucket.versioning().await;
    let versions = versions.map(|state| [if is_versioned(&state) { "on" } else { "off" }]);
    let policy = bucket.policy().await;
    let policy = policy.map(|text| Statements::of(&text.unwrap_or_default()).into_value());
    let acl = bucket.acl().await.map(|acl| compared(acl, words::acl));
    let block = bucket.public_access().await.map(words::public_access);
    let ownership = bucket.ownership().await;
    let ownership = ownership.map(|ownership| ownership.map(|ownership| ownership.name()));
    let lifecycle = bucket.lifecycle().await.map(rules_in_force);
    let lifecycle = lifecycle.map(|rules| {
        compared(rules, |rules| {
            rules.iter().map(|rule| describe(name, rule)).collect()
        })
    });
    let cors = bucket.cors().await;
    let cors = cors.map(|rules| compared(rules, |rules| words::cors(rules)));
    let encryption = bucket.encryption().await;
    let encryption = encryption.map(|default| {
        compared(default, |default| {
            default.iter().map(words::encryption).collect()
        })
    });
    let blocked = bucket.encryption_settings().await;
    let blocked = blocked.map(|settings| [blocks_client_keys(&settings)]);
    let lock = bucket.lock().await;
    let lock = lock.map(|lock| compared(lock, |lock| Vec::from_iter(lock.map(words::lock))));
    let tags = bucket.tags().await;
    let tags = tags.map(|tags| compared(tags, |tags| words::tags(tags)));
    let website = bucket.website().await;
    let website =
        website.map(|site| compared(site, |site| site.iter().flat_map(words::website).collect()));
    let events = bucket.notifications().await;
    let events = events.map(|rules| compared(rules, |rules| words::notifications(rules)));

    vec![
        ("versions", versions.map(value_of)),
        ("policy", policy),
        ("acl", acl),
        ("block_public", block.map(value_of)),
        ("ownership", ownership.map(value_of)),
        ("lifecycle", lifecycle),
        ("cors", cors),
        ("encrypt", encryption),
        ("block_sse_c", blocked.map(value_of)),
        ("lock", lock),
        ("tags", tags),
        ("website", website),
        ("notify", events),
        ("history", history(admin, name).await),
        ("compression", compression(admin, name).await),
    ]
}

/// Returns a value that is compared by the setting's normal form, and shown as the lines of
/// `describe`. Only a setting that is not set may have no lines.
fn compared<T: NormalForm + Debug>(setting: T, describe: impl Fn(&T) -> Vec<String>) -> Value {
    let setting = setting.normal_form();
    // The first item carries the whole normal form, so the other items need none.
    let mut exact = format!("{setting:?}");
    let item = |shown| Item {
        exact: std::mem::take(&mut exact),
        shown,
    };
    describe(&setting).into_iter().map(item).collect()
}

async fn history(admin: &HttpAdmin, bucket: &str) -> Result<Value> {
    let which = WhichBucket::new(&BucketName::parse(bucket)?);
    let report = admin.query(&HISTORY, &which).await?;
    Ok(value_of(words::history(&report)))
}

/// Returns the bucket's own compression setting. The store's setting is not compared, because it
/// depends on each site's hardware.
async fn compression(admin: &HttpAdmin, bucket: &str) -> Result<Value> {
    let which = WhichCompression {
        bucket: Some(bucket.into()),
    };
    let report = admin.query(&COMPRESSION, &which).await?;
    Ok(value_of((!report.is_inherited).then_some(report.setting)))
}
