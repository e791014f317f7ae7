//! Shares a number of slots among callers, so that one caller cannot take them all.
//!
//! A caller gets another slot as long as it holds fewer slots than are free. Of 16 slots, the first
//! caller can take 8, the next 4, and so on. Several callers together can still take all of them.
//!
//! Source: Choudhury & Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches",
//! 1998.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::sync::Mutex;

/// The slots, and how many of them each caller holds.
#[derive(Clone, Debug)]
pub struct Shares {
    total: usize,
    taken: Arc<Mutex<BTreeMap<String, usize>>>,
}

/// Holds a slot until it is dropped.
pub struct Permit {
    shares: Shares,
    caller: String,
}

impl Shares {
    /// Creates `total` free slots.
    pub fn new(total: usize) -> Self {
        Self {
            total,
            taken: Arc::default(),
        }
    }

    /// Takes a slot, unless the caller has its share already.
    pub fn try_take(&self, caller: &str) -> Option<Permit> {
        let mut taken = self.taken.lock();
        let own = taken.get(caller).copied().unwrap_or(0);
        if own >= self.total - taken.values().sum::<usize>() {
            return None;
        }
        taken.insert(caller.into(), own + 1);
        Some(Permit {
            shares: self.clone(),
            caller: caller.into(),
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.shares.taken.lock();
        if let Some(own) = taken.get_mut(&self.caller) {
            *own -= 1;
        }
        taken.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_leaves_half_of_the_free_places() {
        let shares = Shares::new(8);
        let take_all =
            |caller: &str| Vec::from_iter((0..9).filter_map(|_| shares.try_take(caller)));
        let held = ["a", "b", "c", "d", "e"].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [4, 2, 1, 1, 0]);
        drop(held);
        assert!(shares.taken.lock().is_empty());
    }
}
