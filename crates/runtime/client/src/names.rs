//! Looks up host names, on threads of their own and with a cache.
//!
//! The system's lookup blocks, cannot be cancelled, and takes ten seconds if a name server does not
//! respond. Raft connects to a dead member ten times a second. In tokio's blocking pool, these
//! lookups would soon occupy all threads, and leave none for disk I/O. So lookups get their own
//! threads, and each name has at most one lookup at a time.
//!
//! Each new connection starts a lookup unless one is running, because containers change their
//! addresses. If the lookup is slow or fails, the previous result is used.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use platform::sync::{Mutex, watch};

/// Maximum wait for a lookup if the name has addresses from an earlier one.
const WAIT_IF_KNOWN: Duration = Duration::from_millis(100);

/// Maximum number of names in the cache, which also limits the lookup threads. A cluster has one
/// name for each process.
const MAX_NAMES: usize = 4096;

/// The lookup cache that the whole process shares.
pub(crate) static NAMES: Names = Names::new(|name| Ok(name.to_socket_addrs()?.collect()));

/// A function that looks up `host:port`, and blocks.
type LookUp = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// A cache of lookups.
pub(crate) struct Names {
    look_up: LookUp,
    known: Mutex<BTreeMap<String, Arc<watch::Sender<Name>>>>,
}

#[derive(Clone, Default)]
struct Name {
    is_pending: bool,
    /// The result of the last successful lookup. Empty if there was none.
    addresses: Vec<SocketAddr>,
    /// The error of the last lookup.
    problem: String,
}

impl Names {
    const fn new(look_up: LookUp) -> Self {
        Self {
            look_up,
            known: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns the addresses of `host:port`.
    pub(crate) async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let mut name = self.begin(address)?;
        let is_known = !name.get().addresses.is_empty();
        let limit = if is_known {
            WAIT_IF_KNOWN
        } else {
            Duration::MAX
        };
        // After a timeout, the last response is used.
        drop(tokio::time::timeout(limit, name.wait_for(|name| !name.is_pending)).await);

        let name = name.get();
        if name.addresses.is_empty() {
            return Err(io::Error::other(name.problem.clone()));
        }
        Ok(name.addresses.clone())
    }

    /// Starts a lookup, unless one runs.
    fn begin(&self, address: &str) -> io::Result<watch::Receiver<Name>> {
        let mut known = self.known.lock();
        if known.len() >= MAX_NAMES {
            known.retain(|_, name| name.get().is_pending);
        }
        if known.len() >= MAX_NAMES {
            return Err(io::Error::other("too many host names are being looked up"));
        }
        let name = known.entry(address.into()).or_default();
        if name.send_if_modified(|name| !std::mem::replace(&mut name.is_pending, true)) {
            let (shared, address, look_up) = (name.clone(), address.to_string(), self.look_up);
            let thread = std::thread::Builder::new().name("lookup".into());
            if let Err(error) = thread.spawn(move || end(&shared, look_up(&address))) {
                end(name, Err(error));
            }
        }
        Ok(name.subscribe())
    }
}

fn end(name: &watch::Sender<Name>, found: io::Result<Vec<SocketAddr>>) {
    name.send_modify(|name| {
        name.is_pending = false;
        match found {
            Ok(addresses) => name.addresses = addresses,
            Err(error) => name.problem = error.to_string(),
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_lookup_that_hangs_takes_one_thread_and_the_last_response_is_used() {
        static LOOKUPS: AtomicU16 = AtomicU16::new(0);
        // Only the first lookup of `known:1` ends.
        let names = Names::new(|name| {
            if LOOKUPS.fetch_add(1, Ordering::SeqCst) == 0 && name == "known:1" {
                return Ok(vec![([127, 0, 0, 1], 1).into()]);
            }
            loop {
                std::thread::park();
            }
        });

        let first = names.resolve("known:1").await.unwrap();
        for _ in 0..100 {
            assert!(names.resolve("dead:1").now_or_never().is_none());
        }
        for _ in 0..3 {
            assert_eq!(names.resolve("known:1").await.unwrap(), first);
        }
        assert!(LOOKUPS.load(Ordering::SeqCst) <= 3);
    }
}
