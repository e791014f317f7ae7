//! Interprets the responses of servers that run an older release.
//!
//! Each release has a feature [level](domain::level), a number that rises when features are added.
//! A coordinator of a lower level responds with 400 to a request that it cannot decode. The feature
//! behind such a request cannot be in use yet, so most reads can be treated as having an empty
//! result.
//!
//! Servers up to 0.6 send no [`AdminCode`], so their errors are recognized by their text. The same
//! applies to a wrong token or signature on servers of release 0.7.

use std::ops::Range;

use api::chunk_store::{Held, Listing};
use api::reads::{ClusterFacts, Read, ReadResponse};
use api::routes::HEADER_CRC;
use api::rpc::{MetaReply, MetaRequest};
use api::{AdminCode, AdminError, MetaError};
use domain::Crc32c;
use domain::feed::Problem;
use domain::level::LOWEST_LEVEL;

use crate::request::Reply;

/// The words by which each situation is recognized in the errors of older servers. The commands of
/// those releases search for them too, so current servers must keep them in their messages.
const PHRASES: [(AdminCode, &str); 6] = [
    (AdminCode::NoSuchBackup, "there is no backup \""),
    (AdminCode::StripesTooWide, "stripes have"),
    (AdminCode::NeedsMonitor, "the policy KvfsMonitor"),
    (AdminCode::OlderLeader, api::compat::OLDER_LEADER),
    (AdminCode::WrongToken, "send `Authorization: Bearer TOKEN`"),
    (AdminCode::WrongSignature, "signature does not match"),
];

/// Returns the code that a current server would have sent with this error.
///
/// Last needed by release 0.7.
pub(crate) fn admin_code(error: &AdminError) -> Option<AdminCode> {
    let message = error.to_string();
    let found = PHRASES
        .iter()
        .find(|(code, phrase)| code.kind() == error.kind() && message.contains(phrase));
    found.map(|(code, _)| *code)
}

/// Returns whether the response to an admin request is an XML error of the S3 API. The gateway is
/// then too old to accept signed admin requests, or has no admin token and may need no
/// authentication. In both cases, the caller tries again without its access key.
///
/// Last needed by release 0.3, and by gateways without an admin token.
pub(crate) fn is_refused_by_s3(reply: &Reply) -> bool {
    !reply.status.is_success() && reply.body.trim_ascii_start().starts_with(b"<?xml")
}

/// Converts the response of a node that ignores the parameter `newest`, and returns a plain list.
///
/// Last needed by release 0.4.
pub(crate) fn listing_of_plain_list(files: Vec<Held>) -> Listing {
    Listing::from(files)
}

/// Returns substitutes for the checksums before and after a part of a chunk, if the node has
/// verified the part itself, and has sent only the part's checksum.
///
/// The caller still combines the checksums before, of and after the part, and expects `crc`. CRCs
/// are linear, so this pair passes that test exactly if the part has the checksum that was sent.
///
/// Last needed by the builds before release 0.2.
pub(crate) fn checksums_around(
    reply: &Reply,
    crc: Crc32c,
    range: &Range<u32>,
) -> Option<(Crc32c, Crc32c)> {
    let part: Crc32c = reply.header(HEADER_CRC).parse().ok()?;
    let (_, length) = reply.header("content-range").split_once('/')?;
    let rest = length.parse::<u32>().ok()?.checked_sub(range.end)?;
    Some((Crc32c(0), part.join(crc, rest)))
}

/// Returns a substitute result for a request that the older coordinator at `address` does not know,
/// if there is one.
///
/// The substitutes for reads are last needed by release 0.2. The error for a change applies to any
/// older release.
pub(crate) fn fallback(
    address: &str,
    request: &MetaRequest,
) -> Option<Result<MetaReply, MetaError>> {
    if request.changes() {
        let reason = format!("the coordinator {address} does not know this request: upgrade it");
        return Some(Err(MetaError::Unavailable { reason }));
    }
    let MetaRequest::Read(read) = request else {
        return None;
    };

    let response = match read {
        // A coordinator below feature level 4 knows neither read, so report the lowest level. For
        // `Redundancy`, this is a response of the wrong kind, which callers take to mean that the
        // redundancy is unknown.
        Read::Cluster | Read::Redundancy(_) => ReadResponse::Cluster(ClusterFacts {
            level: LOWEST_LEVEL,
            gateway_level: LOWEST_LEVEL,
            clock: Default::default(),
        }),
        // Below feature level 5, the metadata has no configuration rows, and no object is
        // encrypted.
        Read::Config => ReadResponse::Config(Default::default()),
        // Below feature level 6, there are no quotas, no usage counters and no IAM users or roles.
        Read::Admission(..) => ReadResponse::Admission(Ok(())),
        Read::Usage(_) => ReadResponse::Usage(Vec::new()),
        Read::Identities(_) => ReadResponse::Identities(None),
        // Below feature level 7, existing objects cannot be rewritten with another redundancy.
        Read::Rewrites => ReadResponse::Rewrites(Vec::new()),
        // Below feature level 8, buckets do not record their changes.
        Read::Changes(..) => {
            let why = format!("the coordinator {address} has no change feeds: upgrade it");
            ReadResponse::Changes(Err(Problem::Missing.because(why)))
        }
        _ => return None,
    };
    Some(Ok(MetaReply::Answer(response)))
}
