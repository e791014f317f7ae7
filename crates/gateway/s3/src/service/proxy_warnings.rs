//! Notices reverse proxies that are set up wrongly, for the status and the log.
//!
//! Any client can send a forwarding header, so one from an address that `KVFS_TRUSTED_PROXIES` does
//! not list causes a warning only for an hour. The warning about a trusted proxy that names its
//! client only in `X-Real-IP` stays until the server restarts.

use std::net::IpAddr;
use std::sync::OnceLock;

use platform::sync::Mutex;

/// How long the last request from an unlisted proxy causes a warning. The value is a guess that
/// bridges the pauses of a store with little traffic.
const REMEMBERED_MS: u64 = 3_600_000;

/// What a gateway has seen of proxies whose headers it does not believe.
#[derive(Default)]
pub struct ProxyWarnings {
    /// The first trusted proxy that has named a client only in `X-Real-IP`, in a request whose
    /// address a policy has tested.
    only_real_ip: OnceLock<IpAddr>,
    /// The last request with a forwarding header from an unlisted address.
    unlisted: Mutex<Option<Sighting>>,
}

#[derive(Clone, Copy)]
struct Sighting {
    peer: IpAddr,
    /// Wall clock at the request, in milliseconds.
    time_ms: u64,
}

impl ProxyWarnings {
    /// Returns the warnings that apply now.
    pub fn current(&self, now_ms: u64) -> Vec<String> {
        let unlisted = self.unlisted.lock().filter(|last| last.is_recent(now_ms));
        let only_real_ip = self.only_real_ip.get().copied().map(of_only_real_ip);
        only_real_ip
            .into_iter()
            .chain(unlisted.map(|last| of_unlisted(last.peer)))
            .collect()
    }

    /// Records that a policy has tested the address of a trusted proxy that does not set
    /// `X-Forwarded-For`, and logs that once.
    pub(super) fn note_only_real_ip(&self, peer: IpAddr) {
        if self.only_real_ip.set(peer).is_ok() {
            tracing::warn!("{}", of_only_real_ip(peer));
        }
    }

    /// Records a request with a forwarding header from an unlisted address. It is logged unless
    /// there has recently been another one.
    pub(super) fn note_unlisted(&self, peer: IpAddr, time_ms: u64) {
        let before = self.unlisted.lock().replace(Sighting { peer, time_ms });
        if !before.is_some_and(|last| last.is_recent(time_ms)) {
            tracing::warn!("{}", of_unlisted(peer));
        }
    }
}

impl Sighting {
    fn is_recent(self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.time_ms) < REMEMBERED_MS
    }
}

fn of_only_real_ip(peer: IpAddr) -> String {
    format!(
        "a policy has tested aws:SourceIp for a request from the trusted proxy {peer} that named \
         its client only in X-Real-IP. Clients can then forge their address: let the proxy set \
         X-Forwarded-For and remove Forwarded"
    )
}

fn of_unlisted(peer: IpAddr) -> String {
    format!(
        "it has ignored forwarding headers from {peer}, which KVFS_TRUSTED_PROXIES does not list. \
         Logs therefore show that address instead of the client's, and policies must allow both: \
         if it is a reverse proxy of yours, add it to that setting. If you have no proxy, use the \
         value `none`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_proxy_is_named_until_it_has_been_silent_for_an_hour() {
        let [first, second] = ["10.0.0.1", "2001:db8::2"].map(|text| text.parse().unwrap());
        let warnings = ProxyWarnings::default();
        assert!(warnings.current(0).is_empty());

        warnings.note_unlisted(first, 0);
        assert_eq!(warnings.current(REMEMBERED_MS - 1), [of_unlisted(first)]);
        warnings.note_unlisted(second, 1000);
        assert_eq!(warnings.current(REMEMBERED_MS), [of_unlisted(second)]);
        assert!(warnings.current(REMEMBERED_MS + 1000).is_empty());
    }

    #[test]
    fn proxy_with_only_real_ip_stays_named() {
        let peer = "10.0.0.1".parse().unwrap();
        let warnings = ProxyWarnings::default();
        warnings.note_only_real_ip(peer);
        assert_eq!(warnings.current(REMEMBERED_MS), [of_only_real_ip(peer)]);
    }
}
