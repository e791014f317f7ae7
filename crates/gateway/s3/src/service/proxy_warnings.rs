//! Notices reverse proxies that `KVFS_TRUSTED_PROXIES` does not list, for the status and the log.
//!
//! Any client can send a forwarding header, so that alone causes a warning only for an hour. If a
//! policy has tested the address of such a request, outsiders may have had access, and that warning
//! stays until the server restarts.

use std::net::IpAddr;
use std::sync::OnceLock;

use api::sync::Mutex;
use bootstrap::proxies::UnverifiedClients;

/// How long the last request from an unlisted proxy causes a warning. The value is a guess that
/// bridges the pauses of a store with little traffic.
const REMEMBERED_MS: u64 = 3_600_000;

/// What a gateway has seen of proxies whose headers it does not believe.
#[derive(Default)]
pub struct ProxyWarnings {
    /// The first sender of a request with a forwarding header whose address a policy has tested,
    /// although it may be a proxy's, and what the header has claimed.
    tested: OnceLock<(IpAddr, UnverifiedClients)>,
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
        let tested = self.tested.get().copied();
        let unlisted = *self.unlisted.lock();
        // Name each address only once, in the more urgent warning.
        let unlisted = unlisted.filter(|last| {
            last.is_recent(now_ms) && tested.is_none_or(|(peer, _)| peer != last.peer)
        });
        tested
            .map(|(peer, clients)| of_tested(peer, clients))
            .into_iter()
            .chain(unlisted.map(|last| of_unlisted(last.peer)))
            .collect()
    }

    /// Records that a policy may have taken the address of a proxy for that of a client, and logs
    /// that once.
    pub(super) fn note_tested(&self, peer: IpAddr, clients: UnverifiedClients) {
        if self.tested.set((peer, clients)).is_ok() {
            tracing::warn!("{}", of_tested(peer, clients));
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

fn of_tested(peer: IpAddr, clients: UnverifiedClients) -> String {
    if matches!(clients, UnverifiedClients::RealIp { .. }) {
        return format!(
            "a policy has tested aws:SourceIp for a request from the trusted proxy {peer} that \
             named its client only in X-Real-IP. Clients can then forge their address: let the \
             proxy set X-Forwarded-For and remove Forwarded"
        );
    }
    format!(
        "a policy has tested aws:SourceIp for a request from {peer} that had a forwarding \
         header. Behind a reverse proxy, all clients have the proxy's address, so the policy \
         can admit outsiders: set KVFS_TRUSTED_PROXIES to the addresses of your proxies, or to \
         `none` if you have no proxy"
    )
}

fn of_unlisted(peer: IpAddr) -> String {
    format!(
        "it has ignored forwarding headers from {peer}, which KVFS_TRUSTED_PROXIES does not list. \
         Policies and logs therefore see that address instead of the client's: if it is a reverse \
         proxy of yours, add it to that setting. If you have no proxy, use the value `none`"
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
    fn tested_address_stays_and_is_named_once() {
        let [first, second] = ["10.0.0.1", "10.0.0.2"].map(|text| text.parse().unwrap());
        let tested = of_tested(first, UnverifiedClients::Ignored);
        let warnings = ProxyWarnings::default();
        warnings.note_tested(first, UnverifiedClients::Ignored);
        warnings.note_unlisted(first, 0);
        assert_eq!(warnings.current(0), [&*tested]);

        warnings.note_unlisted(second, 0);
        assert_eq!(warnings.current(0), [&*tested, &of_unlisted(second)]);
        assert_eq!(warnings.current(REMEMBERED_MS), [tested]);
    }
}
