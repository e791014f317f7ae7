//! Finds out whether the target of a replication rule is kvfs, before the rule sends a request that
//! only kvfs understands.
//!
//! Some stores, such as R2, refuse a request with an unknown parameter. So an unknown target first
//! gets an ordinary list request, and the headers of the response show whether it is kvfs. The
//! result is remembered, so a kvfs target gets this extra request only once.

use bytes::Bytes;
use domain::feed::replication::PeerBucket;
use http::{HeaderMap, Method};
use s3_wire::xml::Element;
use transfer::Result;
use transfer::remote::{Request, text};

use super::RuleLink;

/// Tells the client whether the target is kvfs, as far as the rule's stored progress (`peer`) shows
/// it.
pub(super) fn set_kind_from_progress(link: &RuleLink, peer: Option<&PeerBucket>) {
    match peer {
        // The rule is new, or an operator has restarted it with a resync. Another store may now be
        // at the same address, so detect its kind again.
        None => link.target().set_kvfs(false),
        Some(peer) if peer.identity.is_some() => link.target().set_kvfs(true),
        Some(_) => {}
    }
}

/// Returns the response to a request that only kvfs understands, or `None` if the target is another
/// store.
pub(super) async fn send_if_kvfs(
    link: &RuleLink,
    request: &Request<'_>,
) -> Result<Option<(HeaderMap, Bytes)>> {
    let target = link.target();
    let mut list_error = None;
    if !target.is_kvfs() {
        let list = link
            .job
            .request(Method::GET, "")
            .with("list-type", "2")
            .with("max-keys", "1")
            .with("prefix", &link.rule.prefixes()[0]);
        match target.retrying(|| target.exchange(&list, b"")).await {
            Ok((headers, body)) if is_list(&body) && !may_be_kvfs(&headers) => return Ok(None),
            Ok(_) => {}
            Err(error) if error.is_transient() => return Err(error),
            // Go on, because an access key from `kvfs user add --replicate` has no permission to
            // list the bucket. Any other kind of store needs that permission to be a target, so the
            // kvfs request below cannot break a working rule.
            Err(error) => list_error = Some(error),
        }
    }

    match target.retrying(|| target.exchange(request, b"")).await {
        Err(error) if error.is_unsupported() => {
            target.set_kvfs(false);
            list_error.map_or(Ok(None), Err)
        }
        Err(error) => Err(error),
        Ok((headers, body)) => {
            target.set_kvfs(!is_list(&body));
            Ok(Some((headers, body)))
        }
    }
}

fn is_list(body: &[u8]) -> bool {
    Element::parse(body, "ListBucketResult").is_ok()
}

/// Returns whether the headers look like those of kvfs, which sends the same id in both request id
/// headers. It also sends `x-request-id`, but proxies replace that.
fn may_be_kvfs(headers: &HeaderMap) -> bool {
    let id = text(headers, "x-amz-request-id");
    id.is_some() && id == text(headers, "x-amz-id-2")
}
