//! The order of `kvfs ls --sort`, as a top-k selection: of any number of objects, only the best
//! `k` so far stay in memory. An object that is worse than all of these costs one comparison.

use std::collections::BTreeMap;

use clap::ValueEnum;

/// Maximum number of objects in a sorted list. It equals one page of a listing.
pub(super) const MAX_SORTED: u64 = 1000;

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Order {
    Newest,
    Oldest,
    Largest,
}

/// The first items in an order. Items with equal values stay in the order of their arrival.
pub(super) struct Ranking<T> {
    order: Order,
    capacity: u64,
    offered: u64,
    /// The items by their rank and the number of their arrival. The lowest rank is the best.
    best: BTreeMap<(u64, u64), T>,
}

impl<T> Ranking<T> {
    pub fn new(order: Order, capacity: u64) -> Self {
        Self {
            order,
            capacity,
            offered: 0,
            best: BTreeMap::new(),
        }
    }

    /// Keeps an item if it is among the best so far.
    pub fn offer(&mut self, item: T, bytes: u64, modified_ms: u64) {
        let rank = match self.order {
            Order::Newest => u64::MAX - modified_ms,
            Order::Oldest => modified_ms,
            Order::Largest => u64::MAX - bytes,
        };
        let place = (rank, self.offered);
        self.offered += 1;
        if self.offered > self.capacity {
            if self.best.keys().next_back() < Some(&place) {
                return;
            }
            self.best.pop_last();
        }
        self.best.insert(place, item);
    }

    /// Returns the number of items that were offered, including those that were dropped.
    pub fn offered(&self) -> u64 {
        self.offered
    }

    /// Returns the items that were kept, the best first.
    pub fn into_sorted(self) -> impl Iterator<Item = T> {
        self.best.into_values()
    }
}
