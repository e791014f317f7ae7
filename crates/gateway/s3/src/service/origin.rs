//! Where a request comes from and how it is signed, as the conditions of policies see it.

use std::net::{IpAddr, SocketAddr};

use axum::extract::ConnectInfo;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use bootstrap::proxies::{ForwardedTls, UnverifiedClients};
use bootstrap::server::TlsVersion;
use domain::timestamp::parse_stamp;
use iam::access::{OTHER_SOURCE_IPS, SOURCE_IP, time_value};

use super::S3Service;

/// A request extension that lets a replication rule read its own bucket without an access key. Only
/// code in this process can attach an extension, so no client can send one.
#[derive(Clone)]
pub struct ReplicationReader(pub domain::BucketName);

/// The connection and the signature of a request.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    /// Where the client is, if it is known. It is never an IPv4-mapped address.
    pub peer: Option<IpAddr>,
    /// What forwarding headers say about the client, without being believed.
    pub unverified: Option<UnverifiedClients>,
    /// Whether the client has connected over TLS, to the gateway or to a trusted proxy.
    pub is_tls: bool,
    /// `None` without TLS, and behind a proxy.
    pub tls_version: Option<&'static str>,
    /// `None` for an anonymous request.
    pub signing: Option<Signing>,
    /// Whether the request is a read that a [`ReplicationReader`] allows.
    pub is_replication: bool,
}

/// How a request was signed: the version, the place and the time of its signature.
#[derive(Clone, Copy)]
pub(super) struct Signing {
    place: Place,
    is_v4: bool,
    /// The time of signing, in Unix seconds. Signature version 2 has no such time in a URL or a
    /// form.
    signed_s: Option<i64>,
}

/// The part of a request that has the signature.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Header,
    Url,
    Form,
}

impl Signing {
    /// Describes Signature Version 4. `stamp` is the time in a URL or a form.
    pub fn v4(place: Place, stamp: Option<&str>) -> Self {
        Self {
            place,
            is_v4: true,
            signed_s: stamp.and_then(parse_stamp),
        }
    }

    /// Describes Signature Version 2.
    pub fn v2(place: Place) -> Self {
        Self {
            place,
            is_v4: false,
            signed_s: None,
        }
    }

    /// Returns the name of this kind of signature in the audit log.
    pub fn name(self) -> &'static str {
        match (self.place, self.is_v4) {
            (Place::Header, true) => "header",
            (Place::Header, false) => "old header",
            (Place::Url, true) => "url",
            (Place::Url, false) => "old url",
            (Place::Form, _) => "form",
        }
    }

    /// Returns whether the signature is in a header. A URL or a form is signed for others to use.
    pub fn is_in_header(self) -> bool {
        self.place == Place::Header
    }

    /// Returns the age of a presigned URL's or a form's signature, in milliseconds. An unknown age
    /// counts as the maximum, so that it cannot pass a policy's limit.
    fn age_ms(self, now_ms: u64) -> Option<i64> {
        let age = |signed_s: i64| (now_ms.cast_signed() - signed_s * 1000).max(0);
        (self.place != Place::Header).then(|| self.signed_s.map_or(i64::MAX, age))
    }
}

impl Origin {
    pub fn of(s3_service: &S3Service, parts: &Parts) -> Self {
        let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        let forwarded = parts.extensions.get::<ForwardedTls>();
        let version = parts.extensions.get::<TlsVersion>();
        Self {
            peer: peer.map(|peer| peer.0.ip()),
            unverified: parts.extensions.get::<UnverifiedClients>().copied(),
            is_tls: forwarded.map_or(s3_service.settings.is_tls, |scheme| scheme.0),
            tls_version: version
                .filter(|_| forwarded.is_none())
                .map(|version| version.0),
            signing: None,
            is_replication: false,
        }
    }

    /// Returns the value of a condition key that requests of all APIs have.
    pub fn value(
        self,
        s3_service: &S3Service,
        key: &str,
        headers: &HeaderMap,
    ) -> Option<Vec<String>> {
        let header = |name| Some(headers.get(name)?.to_str().ok()?.to_string());
        let value = match key {
            SOURCE_IP => {
                let peer = self.peer?;
                if let Some(UnverifiedClients::RealIp { is_alone: true, .. }) = self.unverified {
                    s3_service.requests.proxies.note_only_real_ip(peer);
                }
                peer.to_string()
            }
            OTHER_SOURCE_IPS => match self.unverified? {
                UnverifiedClients::Anywhere => "unknown".into(),
                UnverifiedClients::RealIp { address, .. } => {
                    address.map_or_else(|| "unknown".into(), |address| address.to_string())
                }
                UnverifiedClients::At(all) => {
                    return Some(all.iter().flatten().map(IpAddr::to_string).collect());
                }
            },
            "aws:referer" => header("referer")?,
            "aws:useragent" => header("user-agent")?,
            "aws:securetransport" => self.is_tls.to_string(),
            "aws:requestedregion" => s3_service.settings.own_region().into(),
            "s3:tlsversion" => self.tls_version?.into(),
            "s3:x-amz-content-sha256" => header("x-amz-content-sha256")?,
            "s3:signatureage" => self
                .signing?
                .age_ms(s3_service.clock.wall_ms())?
                .to_string(),
            "s3:signatureversion" if self.signing?.is_v4 => "AWS4-HMAC-SHA256".into(),
            "s3:signatureversion" => "AWS".into(),
            "s3:authtype" => match self.signing?.place {
                Place::Header => "REST-HEADER".into(),
                Place::Url => "REST-QUERY-STRING".into(),
                Place::Form => "POST".into(),
            },
            _ => return time_value(key, s3_service.clock.wall_ms()),
        };
        Some(vec![value])
    }
}
