//! A cache of lookups, for gateways that permit outdated reads (`EDGE_COORD_LOOKUP_CACHE_TTL`; off
//! by default).
//!
//! Normally each read asks the coordinators. This costs a round trip and makes reads linearizable.
//! With the cache, a gateway can serve the same few objects to many readers without asking. A
//! change through *another* gateway is then visible later, by up to the time to live. Garbage
//! collection does not wait for cached lookups, so a read of a replaced object can fail because its
//! chunks are gone. The object is then looked up again. A read never returns wrong bytes, because
//! chunks are verified. A change through *this* gateway is visible at once, and conditional writes
//! are always decided by the coordinators.

use std::time::Duration;

use api::metadata::LookupResult;
use domain::record::ObjectName;
use platform::cache::{self, UntrustedCache, Weighter};
use platform::sync::Mutex;
use tokio::time::Instant;

/// The largest number of chunk references in the cache: about 10 MiB.
const MAX_REFERENCES: u64 = 65_536;

/// The cached lookups. With a time to live of 0 there are none.
#[derive(Debug)]
pub(crate) struct Lookups {
    time_to_live: Duration,
    kept: Mutex<Kept>,
}

#[derive(Debug)]
struct Kept {
    found: UntrustedCache<ObjectName, (LookupResult, Instant), ByReferences>,
    /// When the expired responses were last removed.
    swept: Instant,
    /// Number of changes. A response is not cached if there was a change during the lookup.
    changes: u64,
}

/// The number of changes at the start of a lookup. The response is cached only if that number has
/// not grown since.
pub(crate) struct Begun(u64);

impl Lookups {
    pub fn new(time_to_live: Duration) -> Self {
        let kept = Kept {
            found: cache::untrusted(MAX_REFERENCES, ByReferences),
            swept: Instant::now(),
            changes: 0,
        };
        Self {
            time_to_live,
            kept: Mutex::new(kept),
        }
    }

    /// Returns the cached response for `name`, if it is new enough.
    pub fn get(&self, name: &ObjectName) -> Option<LookupResult> {
        let kept = self.kept.lock();
        let (found, since) = kept.found.get(name)?;
        (since.elapsed() < self.time_to_live).then(|| found.clone())
    }

    /// Marks the start of a lookup, so that `put` can tell whether this gateway has changed an
    /// object since. Call it before asking the coordinators.
    pub fn begin(&self) -> Begun {
        Begun(self.kept.lock().changes)
    }

    /// Caches a response, unless there was a change since the start of the lookup.
    pub fn put(&self, name: &ObjectName, found: &LookupResult, begun: Begun) {
        if self.time_to_live.is_zero() {
            return;
        }
        let mut kept = self.kept.lock();
        if kept.changes != begun.0 {
            return;
        }

        // Expired responses would keep the space that the cache reserves for popular ones.
        let now = Instant::now();
        if now - kept.swept >= self.time_to_live {
            kept.swept = now;
            kept.found
                .retain(|_, (_, since)| now - *since < self.time_to_live);
        }
        kept.found.insert(name.clone(), (found.clone(), now));
    }

    /// Removes `name` from the cache, because it is changed or could not be read.
    pub fn forget(&self, name: &ObjectName) {
        if self.time_to_live.is_zero() {
            return;
        }
        let mut kept = self.kept.lock();
        kept.changes += 1;
        kept.found.remove(name);
    }

    /// Removes these objects from the cache when the result is dropped. A caller holds the result
    /// while it changes the objects, so that later reads see the change even if its request has
    /// failed.
    pub fn forget_after(&self, names: impl FnOnce() -> Vec<ObjectName>) -> impl Drop {
        let names = if self.time_to_live.is_zero() {
            Vec::new()
        } else {
            names()
        };
        ForgetAfter {
            lookups: self,
            names,
        }
    }
}

struct ForgetAfter<'a> {
    lookups: &'a Lookups,
    names: Vec<ObjectName>,
}

impl Drop for ForgetAfter<'_> {
    fn drop(&mut self) {
        for name in &self.names {
            self.lookups.forget(name);
        }
    }
}

#[derive(Clone)]
struct ByReferences;

impl Weighter<ObjectName, (LookupResult, Instant)> for ByReferences {
    fn weight(&self, _: &ObjectName, (found, _): &(LookupResult, Instant)) -> u64 {
        found.first.references() as u64 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use domain::record::ObjectRow;
    use domain::{BucketName, LogPosition, ObjectKey};

    fn name(key: &str) -> ObjectName {
        ObjectName {
            bucket: BucketName::parse("b").unwrap(),
            key: ObjectKey::parse(key.as_bytes()).unwrap(),
        }
    }

    fn found(version: u64) -> LookupResult {
        let at = LogPosition::new(version, 0);
        let row = ObjectRow {
            size: 0,
            etag: String::new(),
            content_type: String::new(),
            user_metadata: Vec::new(),
            body: at,
            revision: 1,
            created_ms: 0,
        };

        LookupResult {
            envelope: None,
            compressed: None,
            remote: None,
            index: version,
            version: at,
            row,
            first: Default::default(),
            extents: 1,
            class: domain::ClassId::default(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cached_lookups_expire_and_are_dropped_by_changes() {
        let lookups = Lookups::new(Duration::from_secs(10));
        lookups.put(&name("k"), &found(1), lookups.begin());
        assert_eq!(lookups.get(&name("k")).map(|found| found.index), Some(1));
        lookups.forget(&name("k"));
        assert!(
            lookups.get(&name("k")).is_none(),
            "changed objects are looked up again"
        );
        lookups.put(&name("k"), &found(2), lookups.begin());
        tokio::time::advance(Duration::from_secs(11)).await;
        assert!(
            lookups.get(&name("k")).is_none(),
            "old entries are looked up again"
        );
        lookups.put(&name("other"), &found(3), lookups.begin());
        assert_eq!(lookups.kept.lock().found.len(), 1, "what is old is dropped");
    }

    #[tokio::test(start_paused = true)]
    async fn lookup_from_before_a_change_is_not_cached() {
        let lookups = Lookups::new(Duration::from_secs(10));
        let begun = lookups.begin();
        lookups.forget(&name("k"));
        lookups.put(&name("k"), &found(1), begun);
        assert!(lookups.get(&name("k")).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn cache_is_bounded_and_off_by_default() {
        let lookups = Lookups::new(Duration::from_secs(3600));
        for nth in 0..MAX_REFERENCES + 10 {
            lookups.put(&name(&format!("{nth}")), &found(nth), lookups.begin());
            assert!(lookups.get(&name("0")).is_some(), "a popular object stays");
        }
        assert_eq!(lookups.kept.lock().found.weight(), MAX_REFERENCES);
        let newest = name(&format!("{}", MAX_REFERENCES + 9));
        assert!(lookups.get(&newest).is_some());
        let off = Lookups::new(Duration::ZERO);
        off.put(&name("k"), &found(1), off.begin());
        assert!(off.get(&name("k")).is_none());
    }
}
