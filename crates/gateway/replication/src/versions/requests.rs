//! The requests with which a replication rule sends *items*, each a step for one key, to another
//! kvfs store.
//!
//! Each store is a *site*. A *replica* is a version that this site has received from another one,
//! and its *author* is the site that has written it.

use std::collections::BTreeMap;
use std::slice;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use domain::feed::sites::Suspension;
use domain::{ObjectKey, codec};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderValue, Method};
use s3::model::Body;
use s3::replicas::comparison::{LEVEL_ELEMENT, SITE_HEADER, SUSPENSION_ELEMENT, TEST_ONLY_HEADER};
use s3::replicas::pairing::COPY_OF_PARAMETER;
use s3::replicas::stream::{CHECKSUM_BYTES, with_checksum};
use s3::replicas::{
    ARRIVALS_HEADER, Action, Item, MAX_BATCH_BYTES, MAX_ITEMS, MIN_SITE_LEVEL, Reply, SUBRESOURCE,
    TARGET_ROOT_ELEMENT, digest,
};
use s3::store::LocalVersion;
use s3_wire::xml::{Element, malformed};
use transfer::remote::{Request, text};
use transfer::{Result, TransferError};

use super::no_space;
use crate::{RuleLink, target_detection};

/// An item of a batch, with the content that follows it.
pub(super) struct OutgoingItem {
    pub item: Item,
    pub content: Vec<u8>,
    /// The site that has written the entry, if the item forwards a replica.
    author: Option<String>,
}

impl OutgoingItem {
    pub fn new(key: ObjectKey, action: Action) -> Self {
        Self {
            item: Item { key, action },
            content: Vec::new(),
            author: None,
        }
    }

    /// Returns an item about the version or delete marker `local`, which names its author if
    /// `local` is a replica.
    pub fn of_entry(local: &LocalVersion, action: Action) -> Self {
        Self {
            author: local.author().map(String::from),
            ..Self::new(local.key.clone(), action)
        }
    }
}

/// What a kvfs bucket says about itself.
pub(crate) struct TargetState {
    pub identity: String,
    /// The number of changes that the bucket has received.
    pub arrivals: u64,
    /// The feature level that says which actions the target supports, or 0 if it states none.
    level: u32,
    pub suspension: Option<Suspension>,
}

/// Returns the state of the target's bucket. Returns `None` if the target cannot store versions
/// with their ids, because it is not kvfs or its bucket has never had versioning. Fails if the
/// target is a kvfs store that must be upgraded first.
pub(crate) async fn probe(link: &RuleLink) -> Result<Option<TargetState>> {
    let request = request(link, Method::GET).with("max-keys", "1");
    let target = &link.job.transfer.target;
    let Some((headers, body)) = target_detection::send_if_kvfs(link, &request).await? else {
        return Ok(None);
    };
    if Element::parse(&body, "ListBucketResult").is_ok() {
        if !is_from_kvfs(&headers) {
            return Ok(None);
        }
        return Err(TransferError::OutdatedTarget);
    }

    let state = parse_target_state(&body).map_err(|_| {
        target.broken("its response is not one of an S3 store: check the target's address".into())
    })?;
    if state
        .as_ref()
        .is_some_and(|state| state.level < MIN_SITE_LEVEL)
    {
        return Err(TransferError::OutdatedTarget);
    }
    let source = link.store.bucket(&link.bucket).await?;
    let own_identity = link.store.bucket_identity(&link.bucket, &source).await?;
    if state
        .as_ref()
        .is_some_and(|state| state.identity == own_identity)
    {
        let why = "the target is the source bucket itself: check the target's address";
        return Err(TransferError::Invalid(why.into()));
    }
    Ok(state)
}

/// Sends items in as few batches as possible. Returns each item with its reply, in order.
pub(super) async fn send_batches(
    link: &RuleLink,
    outgoing_items: Vec<OutgoingItem>,
) -> Result<Vec<(Item, Reply)>> {
    // Group the items by author, because a request can name only one.
    let mut groups: BTreeMap<Option<String>, (Vec<usize>, Vec<OutgoingItem>)> = BTreeMap::new();
    for (position, mut outgoing) in outgoing_items.into_iter().enumerate() {
        let (positions, group) = groups.entry(outgoing.author.take()).or_default();
        positions.push(position);
        group.push(outgoing);
    }
    let mut replied: Vec<(usize, (Item, Reply))> = Vec::new();
    for (author, (positions, group)) in groups {
        let replies = send_group(link, author.as_deref(), group).await?;
        replied.extend(positions.into_iter().zip(replies));
    }
    replied.sort_by_key(|(position, _)| *position);
    Ok(replied.into_iter().map(|(_, replied)| replied).collect())
}

async fn send_group(
    link: &RuleLink,
    author: Option<&str>,
    outgoing_items: Vec<OutgoingItem>,
) -> Result<Vec<(Item, Reply)>> {
    let mut items = Vec::with_capacity(outgoing_items.len());
    let mut replies = Vec::with_capacity(outgoing_items.len());
    let mut batch = Vec::new();
    for OutgoingItem { item, content, .. } in outgoing_items {
        let record = codec::encode(&item);
        let items_in_batch = items.len() - replies.len();
        if items_in_batch == MAX_ITEMS
            || batch.len() + record.len() + content.len() > MAX_BATCH_BYTES
        {
            replies.extend(send_batch(link, author, &batch, &items[replies.len()..]).await?);
            batch.clear();
        }
        batch.extend(record);
        batch.extend(content);
        items.push(item);
    }
    if items.len() > replies.len() {
        replies.extend(send_batch(link, author, &batch, &items[replies.len()..]).await?);
    }
    Ok(items.into_iter().zip(replies).collect())
}

/// Sends one item that has no content. `author` is set if the item concerns a replica.
pub(super) async fn send_item(link: &RuleLink, author: Option<&str>, item: &Item) -> Result<Reply> {
    let replies = send_batch(link, author, &codec::encode(item), slice::from_ref(item)).await;
    Ok(replies?.remove(0))
}

/// Sends one item that asks about the keys below one of the rule's prefixes.
pub(super) async fn send_query(link: &RuleLink, prefix: &str, item: &Item) -> Result<Reply> {
    let request = request_for_prefix(link, Method::POST, prefix);
    let replies =
        send_batch_request(link, request, &codec::encode(item), slice::from_ref(item)).await;
    Ok(replies?.remove(0))
}

/// Sends one item with content of any length, in one attempt.
pub(super) async fn send_stream(
    link: &RuleLink,
    author: Option<&str>,
    item: &Item,
    content: Body,
) -> Result<Reply> {
    let record = codec::encode(item);
    let length = item.action.content_bytes() + (record.len() + CHECKSUM_BYTES) as u64;
    let request = with_arrivals(link, post(link, author))
        .with("digest", digest(&record))
        .with("length", record.len().to_string())
        .header("content-length", &length.to_string())?;

    let target = &link.job.transfer.target;
    let (headers, body) = target
        .upload(&request, stream_body(record, content))
        .await?;
    Ok(parse_replies(link, &headers, &body, slice::from_ref(item))?.remove(0))
}

/// Fails unless the target has confirmed a step.
pub(super) fn expect_done(reply: Reply) -> Result<()> {
    match reply {
        Reply::Done => Ok(()),
        other => Err(refusal(other)),
    }
}

/// Returns the error for a reply that is not the expected one.
pub(super) fn refusal(reply: Reply) -> TransferError {
    TransferError::Invalid(match reply {
        Reply::Refused(reason) => reason,
        _ => "the target has sent a reply that does not fit the request".into(),
    })
}

/// Runs at most `limit` of the futures at a time, until the first error. The results have no order.
pub(super) async fn run_limited<T>(
    futures: Vec<BoxFuture<'_, Result<T>>>,
    limit: usize,
) -> Result<Vec<T>> {
    let mut results = Vec::with_capacity(futures.len());
    let mut running = FuturesUnordered::new();
    for future in futures {
        running.push(future);
        if running.len() == limit {
            results.extend(running.next().await.transpose()?);
        }
    }
    while let Some(result) = running.next().await {
        results.push(result?);
    }
    Ok(results)
}

async fn send_batch(
    link: &RuleLink,
    author: Option<&str>,
    batch: &[u8],
    items: &[Item],
) -> Result<Vec<Reply>> {
    send_batch_request(link, post(link, author), batch, items).await
}

/// Returns a request for items. If it forwards replicas, it names their `author` in place of this
/// site, because the target records that name with each version. After a rollback to a backup, this
/// site undoes the later versions that are recorded with its own name, which must not include
/// forwarded ones.
fn post<'a>(link: &'a RuleLink, author: Option<&str>) -> Request<'a> {
    let mut request = request(link, Method::POST);
    if let Some(Ok(id)) = author.map(HeaderValue::from_str) {
        request.headers.insert(SITE_HEADER, id);
    }
    request
}

async fn send_batch_request(
    link: &RuleLink,
    request: Request<'_>,
    batch: &[u8],
    items: &[Item],
) -> Result<Vec<Reply>> {
    let request = request.with("digest", digest(batch));
    let target = &link.job.transfer.target;
    let _slot = target.upload_slot().await;
    // Each attempt gets the latest count, which other batches may have raised meanwhile.
    let attempt = || {
        let request = with_arrivals(link, request.clone());
        async move { target.exchange(&request, batch).await }
    };
    let (headers, body) = target.retrying(attempt).await?;
    parse_replies(link, &headers, &body, items)
}

fn with_arrivals<'a>(link: &RuleLink, mut request: Request<'a>) -> Request<'a> {
    let arrivals = link.arrivals.load(Ordering::Relaxed);
    request.headers.insert(ARRIVALS_HEADER, arrivals.into());
    request
}

/// Returns one reply for each item. The status 200 alone, as from a proxy, confirms nothing.
fn parse_replies(
    link: &RuleLink,
    headers: &HeaderMap,
    body: &[u8],
    items: &[Item],
) -> Result<Vec<Reply>> {
    match codec::decode::<Vec<Reply>>(body) {
        Ok(mut replies) if replies.len() == items.len() => {
            let arrivals = text(headers, ARRIVALS_HEADER).and_then(|count| count.parse().ok());
            link.arrivals
                .fetch_max(arrivals.unwrap_or(0), Ordering::Relaxed);
            no_space::note_refusals(link.target().space(), headers, items, &mut replies);
            Ok(replies)
        }
        _ => {
            let why = "its response does not confirm the versions that were sent";
            Err(link.job.transfer.target.broken(why.into()))
        }
    }
}

fn stream_body(record: Vec<u8>, content: Body) -> stream::BoxStream<'static, Result<Bytes>> {
    let unreadable = |why| TransferError::Invalid(format!("the version cannot be read: {why}"));
    let content = with_checksum(content).map_err(unreadable);
    stream::iter([Ok(Bytes::from(record))])
        .chain(content)
        .boxed()
}

/// Returns a request of the protocol between sites.
pub(crate) fn request(link: &RuleLink, method: Method) -> Request<'_> {
    // The target checks the permission for the prefix in the request. So name the rule's first
    // prefix. The access key may have no permission for the shorter prefix that all of the rule's
    // prefixes share.
    request_for_prefix(link, method, &link.rule.prefixes()[0])
}

fn request_for_prefix<'a>(link: &'a RuleLink, method: Method, prefix: &'a str) -> Request<'a> {
    // Some stores refuse an unknown parameter unless it has a value.
    let mut request = link.job.request(method, "").with(SUBRESOURCE, "1");
    // The id consists of hex digits, so it is a valid value.
    if let Ok(id) = HeaderValue::try_from(link.store.site_id()) {
        request.headers.insert(SITE_HEADER, id);
    }
    if link.is_test_only {
        let value = HeaderValue::from_static("true");
        request.headers.insert(TEST_ONLY_HEADER, value);
    }
    let request = request.with("prefix", prefix);
    match &link.source_bucket_id {
        Some(source) => request.with(COPY_OF_PARAMETER, source),
        None => request,
    }
}

fn parse_target_state(document: &[u8]) -> s3_wire::error::Result<Option<TargetState>> {
    let root = Element::parse(document, TARGET_ROOT_ELEMENT)?;
    let Some(identity) = root.text_of("Identity")? else {
        return Ok(None);
    };
    let arrivals = root
        .required("Arrivals")?
        .parse::<u64>()
        .map_err(malformed)?;
    let suspension = root.text_of(SUSPENSION_ELEMENT)?.map(|text| match text {
        "Keeping" => Suspension::Keeping,
        _ => Suspension::Undecided,
    });
    Ok(Some(TargetState {
        identity: identity.into(),
        arrivals,
        level: root
            .text_of(LEVEL_ELEMENT)?
            .map_or(Ok(0), str::parse::<u32>)
            .map_err(malformed)?,
        suspension,
    }))
}

/// Returns whether a response comes from kvfs, which sends one request id under three names.
fn is_from_kvfs(headers: &HeaderMap) -> bool {
    let id = text(headers, "x-request-id");
    id.is_some() && id == text(headers, "x-amz-request-id") && id == text(headers, "x-amz-id-2")
}
