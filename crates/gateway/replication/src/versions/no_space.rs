//! Finds the items of a replication request that the receiving kvfs store has refused for lack of
//! space.

use http::HeaderMap;
use s3::replicas::{Action, Item, NO_SPACE_HEADER, Reply};
use transfer::remote::{Space, text};

/// Records the refusals for lack of space in `space`, and rewrites their reasons to say which store
/// is full. `headers` belong to the response that contained `replies`.
pub(super) fn note_refusals(
    space: &Space,
    headers: &HeaderMap,
    items: &[Item],
    replies: &mut [Reply],
) {
    let indexes = text(headers, NO_SPACE_HEADER).unwrap_or_default();
    for (index, (item, reply)) in items.iter().zip(replies).enumerate() {
        let Reply::Refused(reason) = reply else {
            continue;
        };
        if !indexes.split(',').any(|entry| entry.parse() == Ok(index)) {
            continue;
        }
        // Record only the refusals of uploads. `space` holds back later uploads to save traffic.
        // Items without content cause hardly any traffic, so they need not be held back.
        let bytes = item.action.content_bytes();
        let error = if bytes > 0 || matches!(item.action, Action::Put(_)) {
            space.note_refusal(bytes, reason.clone())
        } else {
            space.error(reason)
        };
        *reason = error.to_string();
    }
}
