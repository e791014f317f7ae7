//! Finds the client of a request behind reverse proxies.
//!
//! A proxy names its client in `Forwarded` (RFC 7239) or in `X-Forwarded-For`, `-Proto`, `-Host`
//! and `-Port`. Any client can send these headers too, so they count only on connections from a
//! trusted proxy. Each proxy appends to the list of addresses. So the list is read from its end,
//! and the first address that is not a trusted proxy is the client. That client could have forged
//! all earlier entries.
//!
//! A proxy that sets one family of headers (`Forwarded` or `X-Forwarded-*`) may pass the other
//! family on from its client unchecked. So a request in which the two disagree is refused.
//!
//! A request with such headers from any other address may have come through a proxy that the
//! operator has not listed. The addresses in the headers are then passed on as
//! [`UnverifiedClients`]. They can make a policy deny the request, but never grant access. So is
//! `X-Real-IP` from a trusted proxy, which may be the only header that the proxy sets.

#[cfg(test)]
mod fuzz;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request};
use domain::network::Network;
use http::{HeaderMap, HeaderValue, StatusCode, header};

/// Maximum number of distinct addresses that are kept from the headers of an unverified request.
/// The value is a guess that leaves room for a CDN, a load balancer and an ingress.
const MAX_UNVERIFIED: usize = 6;

/// The proxies whose headers count.
#[derive(Clone, Debug, Default)]
pub enum TrustedProxies {
    /// The operator has not said whether there are proxies.
    #[default]
    Unset,
    /// The networks of the proxies. The list is empty if the operator has said that there are none.
    Listed(Arc<[Network]>),
}

/// In the extensions of a request: it has a forwarding header that kvfs does not believe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnverifiedClients {
    /// Policies must also allow the request for each of these addresses.
    At([Option<IpAddr>; MAX_UNVERIFIED]),
    /// Policies must also allow the request for an unknown address, because the headers hide an
    /// address or name too many.
    Anywhere,
    /// Policies must also allow the request for the client in a trusted proxy's `X-Real-IP`.
    RealIp {
        /// `None` if the header hides the address.
        address: Option<IpAddr>,
        /// Whether no other header names a client, so that the request has the proxy's address.
        is_alone: bool,
    },
}

/// In the extensions of a request: it has a forwarding header, but comes from this address, which
/// is not a trusted proxy. It is absent if the operator has said that there are no proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnlistedProxy(pub IpAddr);

/// A request extension that says whether the client has reached the proxy over TLS.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedTls(pub bool);

/// The claims of one family of headers.
#[derive(Debug, Default, PartialEq, Eq)]
struct Claims {
    client: Option<Client>,
    is_tls: Option<bool>,
    host: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    At(IpAddr),
    /// The proxy writes `unknown`, or a name in place of the address.
    Hidden,
}

impl TrustedProxies {
    /// Parses addresses and networks that are separated by commas. Returns `None` if one of them is
    /// invalid. The word `none` is an empty list.
    pub fn parse(list: &str) -> Option<Self> {
        if list == "none" {
            return Some(Self::Listed(Arc::default()));
        }
        let entries = list
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty());
        entries
            .map(Network::parse)
            .collect::<Option<_>>()
            .map(Self::Listed)
    }

    /// Returns the addresses in the headers of a request that no trusted proxy has sent.
    fn unverified(&self, headers: &HeaderMap) -> Option<UnverifiedClients> {
        let names = ["forwarded", "x-forwarded-for", "x-real-ip"];
        let is_forwarded = names.iter().any(|name| headers.contains_key(*name));
        (is_forwarded && !self.are_ruled_out()).then(|| UnverifiedClients::of(headers))
    }

    /// Returns whether the operator has said that there are no proxies.
    fn are_ruled_out(&self) -> bool {
        matches!(self, Self::Listed(all) if all.is_empty())
    }

    /// Returns the claim in `X-Real-IP`, unless the other headers, which name `client`, explain it.
    /// A proxy that sets only this header passes the others on, so `client` may be forged.
    fn real_ip(&self, headers: &HeaderMap, client: Option<Client>) -> Option<UnverifiedClients> {
        let named = Client::parse(&list(headers, "x-real-ip").pop()?);
        let address = match named {
            Client::At(address) => Some(address),
            Client::Hidden => None,
        };
        let is_alone = client.is_none();
        let is_explained = client == Some(named) || address.is_some_and(|ip| self.contains(ip));
        (is_alone || !is_explained).then_some(UnverifiedClients::RealIp { address, is_alone })
    }

    /// Returns whether the headers of a request that no trusted proxy has sent may come from a
    /// proxy that the operator has forgotten.
    fn may_lack_sender_of(&self, headers: &HeaderMap) -> bool {
        let is_forwarding = |name: &str| {
            name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip")
        };
        !self.are_ruled_out() && headers.keys().any(|name| is_forwarding(name.as_str()))
    }

    fn contains(&self, address: IpAddr) -> bool {
        matches!(self, Self::Listed(all) if all.iter().any(|network| network.contains(address)))
    }

    fn claims(&self, headers: &HeaderMap) -> Result<Claims, &'static str> {
        let (standard, old) = (self.in_forwarded(headers), self.in_x_forwarded(headers));
        Ok(Claims {
            client: agreed(standard.client, old.client).ok_or("address")?,
            is_tls: agreed(standard.is_tls, old.is_tls).ok_or("scheme")?,
            host: agreed(standard.host, old.host).ok_or("host")?,
        })
    }

    fn in_forwarded(&self, headers: &HeaderMap) -> Claims {
        let elements = list(headers, "forwarded");
        let client = |element: &str| parameter(element, "for").map(|text| Client::parse(&text));
        let Some(element) = self.outermost(&elements, client) else {
            return Claims::default();
        };
        Claims {
            client: client(element),
            is_tls: parameter(element, "proto").map(|scheme| scheme.eq_ignore_ascii_case("https")),
            host: parameter(element, "host"),
        }
    }

    fn in_x_forwarded(&self, headers: &HeaderMap) -> Claims {
        let addresses = list(headers, "x-forwarded-for");
        let client = self.outermost(&addresses, |text| Some(Client::parse(text)));
        // Only the last value is certain to come from a proxy, and not from the client.
        let last = |name: &str| list(headers, name).pop();
        let is_tls = last("x-forwarded-proto").map(|scheme| scheme.eq_ignore_ascii_case("https"));
        let host = last("x-forwarded-host").map(|host| {
            let has_port = host
                .rsplit_once(':')
                .is_some_and(|parts| !parts.1.ends_with(']'));
            match last("x-forwarded-port") {
                Some(port) if !has_port && port != "80" && port != "443" => {
                    format!("{host}:{port}")
                }
                _ => host,
            }
        });
        Claims {
            client: client.map(Client::parse),
            is_tls,
            host,
        }
    }

    /// Returns the entry that describes the client: the last one whose address is not a trusted
    /// proxy. If all are trusted proxies, returns the first entry.
    fn outermost<'l>(
        &self,
        entries: &'l [String],
        client: impl Fn(&str) -> Option<Client>,
    ) -> Option<&'l str> {
        let is_proxy = |entry| matches!(client(entry), Some(Client::At(ip)) if self.contains(ip));
        let found = entries.iter().rfind(|entry| !is_proxy(entry));
        found.or(entries.first()).map(String::as_str)
    }
}

impl UnverifiedClients {
    /// Collects every address of every forwarding header. It is unknown which of them a real proxy
    /// has written. If any were dropped, a client could push out its true address by adding forged
    /// ones.
    fn of(headers: &HeaderMap) -> Self {
        let standard = list(headers, "forwarded");
        let claims = standard
            .iter()
            .filter_map(|element| parameter(element, "for"))
            .chain(list(headers, "x-forwarded-for"))
            .chain(list(headers, "x-real-ip"));

        let mut addresses = [None; MAX_UNVERIFIED];
        for claim in claims {
            let Client::At(address) = Client::parse(&claim) else {
                return Self::Anywhere;
            };
            let fits = |slot: &&mut Option<IpAddr>| slot.is_none_or(|known| known == address);
            let Some(slot) = addresses.iter_mut().find(fits) else {
                return Self::Anywhere;
            };
            *slot = Some(address);
        }
        Self::At(addresses)
    }
}

impl Client {
    /// Parses an address, which may have brackets and a port. An IPv4-mapped address becomes its
    /// IPv4 address.
    fn parse(text: &str) -> Self {
        let with_port = text.parse().map(|address: SocketAddr| address.ip());
        let found = with_port.or_else(|_| text.trim_matches(['[', ']']).parse());
        found.map_or(Self::Hidden, |ip: IpAddr| Self::At(ip.to_canonical()))
    }
}

/// Gives a request the client's address, scheme and host in place of the proxy's.
pub(crate) fn rewrite(
    proxies: &TrustedProxies,
    request: &mut Request,
) -> Result<(), (StatusCode, String)> {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let peer = peer.map(|peer| peer.0.ip());
    if !peer.is_some_and(|peer| proxies.contains(peer)) {
        if let Some(clients) = proxies.unverified(request.headers()) {
            request.extensions_mut().insert(clients);
        }
        if let Some(peer) = peer.filter(|_| proxies.may_lack_sender_of(request.headers())) {
            request.extensions_mut().insert(UnlistedProxy(peer));
        }
        return Ok(());
    }
    let claims = proxies.claims(request.headers()).map_err(|what| {
        let text = format!(
            "Forwarded and X-Forwarded-* disagree about the client's {what}: let the proxy remove \
             the headers that it does not set\n"
        );
        (StatusCode::BAD_REQUEST, text)
    })?;

    if let Some(clients) = proxies.real_ip(request.headers(), claims.client) {
        request.extensions_mut().insert(clients);
    }
    let extensions = request.extensions_mut();
    match claims.client {
        Some(Client::At(ip)) => extensions.insert(ConnectInfo(SocketAddr::new(ip, 0))),
        Some(Client::Hidden) => extensions.remove(),
        None => None,
    };
    if let Some(is_tls) = claims.is_tls {
        extensions.insert(ForwardedTls(is_tls));
    }
    if let Some(host) = claims
        .host
        .and_then(|host| HeaderValue::try_from(host).ok())
    {
        request.headers_mut().insert(header::HOST, host);
    }
    Ok(())
}

/// Returns the entries of all headers with this name, in order.
fn list(headers: &HeaderMap, name: &str) -> Vec<String> {
    let mut found = Vec::new();
    for value in headers.get_all(name) {
        let text = String::from_utf8_lossy(value.as_bytes());
        // Only `Forwarded` has quoted strings.
        let entries = if name == "forwarded" {
            unquoted_split(&text, ',')
        } else {
            text.split(',').collect()
        };
        found.extend(
            entries
                .into_iter()
                .map(str::trim)
                .filter(|entry| !entry.is_empty())
                .map(String::from),
        );
    }
    found
}

/// Returns a parameter of one element of `Forwarded`.
fn parameter(element: &str, name: &str) -> Option<String> {
    let mut pairs = unquoted_split(element, ';')
        .into_iter()
        .filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(found, _)| found.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"').to_string())
}

/// Splits text at the separators outside of quoted strings. It reads from the end, so that an open
/// quote of the client cannot swallow what a proxy has appended.
fn unquoted_split(text: &str, separator: char) -> Vec<&str> {
    let (mut parts, mut end, mut is_quoted) = (Vec::new(), text.len(), false);
    for (at, character) in text.char_indices().rev() {
        if character == '"' {
            let backslashes = text[..at].bytes().rev().take_while(|byte| *byte == b'\\');
            is_quoted ^= backslashes.count() % 2 == 0;
        } else if character == separator && !is_quoted {
            parts.push(&text[at + 1..end]);
            end = at;
        }
    }
    parts.push(&text[..end]);
    parts.reverse();
    parts
}

/// Merges what `Forwarded` and `X-Forwarded-*` say about one property. Returns `None` if they
/// contradict each other, and `Some(None)` if neither has a value.
#[expect(clippy::option_option, reason = "no claim is not a disagreement")]
fn agreed<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<Option<T>> {
    match (one, other) {
        (Some(one), Some(other)) if one != other => None,
        (one, other) => Some(one.or(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(peer: &str, headers: &str) -> String {
        let mut request = Request::builder().header("host", "inner");
        for (name, value) in headers.lines().filter_map(|line| line.split_once(": ")) {
            request = request.header(name, value);
        }
        let peer = ConnectInfo(SocketAddr::new(peer.parse().unwrap(), 1));
        let mut request = request.extension(peer).body(().into()).unwrap();
        let proxies = TrustedProxies::parse("10.0.0.0/8, ::1").unwrap();
        let Ok(()) = rewrite(&proxies, &mut request) else {
            return "refused".into();
        };
        let client = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let client = client.map_or("?".into(), |client| client.0.ip().to_string());
        let tls = request.extensions().get::<ForwardedTls>();
        let scheme = tls.map_or("-", |tls| if tls.0 { "https" } else { "http" });
        let host = request.headers()["host"].to_str().unwrap();
        format!("{client} {scheme} {host}")
    }

    #[test]
    fn only_the_words_of_trusted_proxies_count() {
        let all = "x-forwarded-for: 192.0.2.7\nx-forwarded-proto: https\nx-forwarded-host: a";
        #[rustfmt::skip]
        let table = [
            ("192.0.2.1", all, "192.0.2.1 - inner"),
            ("10.0.0.1", all, "192.0.2.7 https a"),
            ("::ffff:10.0.0.1", all, "192.0.2.7 https a"),
            ("10.0.0.1", "x-forwarded-for: ::ffff:192.0.2.7", "192.0.2.7 - inner"),
            ("::1", "forwarded: for=192.0.2.7\nx-forwarded-for: ::ffff:192.0.2.7",
                "192.0.2.7 - inner"),
            ("10.0.0.1", "", "10.0.0.1 - inner"),
            ("10.0.0.1", "x-forwarded-for: 10.9.9.9, 192.0.2.7:5, 10.0.0.2", "192.0.2.7 - inner"),
            ("10.0.0.1", "x-forwarded-for: 10.9.9.9\nx-forwarded-for: unknown", "? - inner"),
            ("10.0.0.1", "x-forwarded-for: 10.0.0.3, 10.0.0.2", "10.0.0.3 - inner"),
            ("::1", "x-forwarded-proto: https, http", "::1 http inner"),
            ("::1", "x-forwarded-host: a\nx-forwarded-port: 8443", "::1 - a:8443"),
            ("::1", "x-forwarded-host: a\nx-forwarded-port: 443", "::1 - a"),
            ("::1", "forwarded: proto=http, For=\"[2001:db8::7]:1\";proto=https;host=a, for=10.1.1.1",
                "2001:db8::7 https a"),
            ("::1", "forwarded: for=192.0.2.7;by=\"a,for=10.1.1.1\"", "192.0.2.7 - inner"),
            ("::1", "forwarded: by=\"a\\\";for=10.1.1.1;\";for=192.0.2.7", "192.0.2.7 - inner"),
            ("::1", "forwarded: for=10.1.1.1;by=\", for=192.0.2.7", "192.0.2.7 - inner"),
            ("::1", "forwarded: for=10.9.9.9\nx-forwarded-for: 192.0.2.7", "refused"),
            ("::1", "forwarded: proto=https\nx-forwarded-proto: http", "refused"),
        ];
        for (peer, headers, expected) in table {
            assert_eq!(seen(peer, headers), expected, "{peer} {headers}");
        }
        assert!(TrustedProxies::parse("10.0.0.1, proxy").is_none());
    }

    #[test]
    fn headers_from_unlisted_addresses_are_noticed() {
        #[rustfmt::skip]
        let cases = [
            // setting         header               is noticed
            (None,             "x-forwarded-for",   true),
            (Some("10.0.0.2"), "forwarded",         true),
            (Some("10.0.0.2"), "x-real-ip",         true),
            (Some("10.0.0.2"), "x-forwarded-proto", true),
            (Some("10.0.0.2"), "user-agent",        false),
            (Some("10.0.0.1"), "x-forwarded-for",   false),
            (Some("none"),     "x-forwarded-for",   false),
        ];
        let peer = SocketAddr::from(([10, 0, 0, 1], 1));
        for (setting, header, is_noticed) in cases {
            let proxies = setting.and_then(TrustedProxies::parse).unwrap_or_default();
            let mut request: Request = Request::builder()
                .header(header, "192.0.2.7")
                .extension(ConnectInfo(peer))
                .body(().into())
                .unwrap();
            rewrite(&proxies, &mut request).unwrap();
            let found = request.extensions().get::<UnlistedProxy>().copied();
            let expected = is_noticed.then_some(UnlistedProxy(peer.ip()));
            assert_eq!(found, expected, "{setting:?} {header}");
        }
    }

    #[test]
    fn real_ip_of_a_trusted_proxy_restricts() {
        let proxies = TrustedProxies::parse("10.0.0.0/8").unwrap();
        for (forwarded_for, real_ip, is_alone) in [
            ("", "192.0.2.7", Some(true)),
            ("", "unknown", Some(true)),
            ("10.0.0.9", "192.0.2.7", Some(false)),
            ("192.0.2.7", "192.0.2.7", None),
            ("192.0.2.7, 10.0.0.2", "10.0.0.2", None),
        ] {
            let mut request: Request = Request::builder()
                .header("x-forwarded-for", forwarded_for)
                .header("x-real-ip", real_ip)
                .extension(ConnectInfo(SocketAddr::from(([10, 0, 0, 1], 1))))
                .body(().into())
                .unwrap();
            rewrite(&proxies, &mut request).unwrap();
            let address = real_ip.parse().ok();
            let expected = is_alone.map(|is_alone| UnverifiedClients::RealIp { address, is_alone });
            let found = request.extensions().get::<UnverifiedClients>().copied();
            assert_eq!(found, expected, "{forwarded_for} and {real_ip}");
        }
    }

    #[test]
    fn unverified_headers_keep_every_address() {
        let found = |proxies: &TrustedProxies, lines: &'static str| {
            let mut headers = HeaderMap::new();
            for (name, value) in lines.lines().filter_map(|line| line.split_once(": ")) {
                headers.append(name, HeaderValue::from_static(value));
            }
            match proxies.unverified(&headers) {
                Some(UnverifiedClients::At(all)) => {
                    format!("{:?}", all.iter().flatten().collect::<Vec<_>>())
                }
                other => format!("{other:?}"),
            }
        };
        let proxies = TrustedProxies::default();
        #[rustfmt::skip]
        let cases = [
            ("host: a", "None"),
            ("x-forwarded-for: 10.0.0.1, 192.0.2.7:5", "[10.0.0.1, 192.0.2.7]"),
            ("forwarded: for=\"[::1]\"\nx-forwarded-for: ::2\nx-real-ip: ::3", "[::1, ::2, ::3]"),
            ("x-forwarded-for: ::ffff:10.0.0.1\nx-real-ip: 10.0.0.1", "[10.0.0.1]"),
            ("forwarded: proto=https", "[]"),
            ("x-forwarded-for: 10.0.0.1, unknown", "Some(Anywhere)"),
            ("x-forwarded-for: ::1, ::2, ::3, ::4, ::5, ::6, ::7", "Some(Anywhere)"),
        ];
        for (headers, expected) in cases {
            assert_eq!(found(&proxies, headers), expected, "{headers}");
        }

        for (setting, expected) in [("none", "None"), ("10.0.0.1", "[::1]")] {
            let proxies = TrustedProxies::parse(setting).unwrap();
            assert_eq!(found(&proxies, "x-real-ip: ::1"), expected, "{setting}");
        }
    }
}
