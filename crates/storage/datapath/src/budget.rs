//! A byte budget, which limits how much object data a process holds in memory at once.
//!
//! A request names the bytes that it needs and the bytes that it must leave free for others.
//! Example: with a budget of 8 MiB, large requests leave 2 MiB free and small requests leave
//! nothing. So small requests get memory even while large ones wait. Requests that must leave less
//! free are served first, and ties are served in order of arrival.
//!
//! A request that already holds memory can get more at once, unless a waiting request has the same
//! or a higher priority.

use std::collections::VecDeque;
use std::sync::Arc;

use platform::sync::Mutex;
use tokio::sync::oneshot;

/// A budget of bytes. Clones share it.
#[derive(Clone, Debug)]
pub struct ByteBudget {
    state: Arc<Mutex<BudgetState>>,
    capacity: usize,
}

#[derive(Debug)]
struct BudgetState {
    free: usize,
    /// Waiting requests, in ascending order of the bytes that they must leave free.
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    leave: usize,
    ready: oneshot::Sender<Reservation>,
}

impl BudgetState {
    /// Reserves `bytes` if at least `leave` bytes are free afterwards.
    fn take(&mut self, bytes: usize, leave: usize) -> bool {
        let fits = bytes.saturating_add(leave) <= self.free;
        if fits {
            self.free -= bytes;
        }
        fits
    }

    /// Returns `true` if a waiting request has priority over a new request that must leave `leave`
    /// bytes free.
    fn is_preceded(&mut self, leave: usize) -> bool {
        self.waiting.retain(|waiter| !waiter.ready.is_closed());
        self.waiting
            .front()
            .is_some_and(|waiter| waiter.leave <= leave)
    }
}

/// Reserved bytes of a budget; dropping this releases them.
#[derive(Debug)]
pub struct Reservation {
    budget: ByteBudget,
    bytes: usize,
}

impl ByteBudget {
    /// Creates a budget of `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        Self {
            state: Arc::new(Mutex::new(BudgetState {
                free: capacity,
                waiting: VecDeque::new(),
            })),
            capacity,
        }
    }

    /// Returns the total size of the budget in bytes.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Reserves `bytes`, and waits until that leaves at least `leave` bytes free. Cancel-safe. A
    /// request that is larger than the budget gets as much as possible.
    pub async fn reserve(&self, bytes: usize, leave: usize) -> Reservation {
        let bytes = self.at_most(bytes, leave);
        let ready = {
            let mut state = self.state.lock();
            if !state.is_preceded(leave) && state.take(bytes, leave) {
                return Reservation {
                    budget: self.clone(),
                    bytes,
                };
            }
            let (ready, wait) = oneshot::channel();
            let place = state
                .waiting
                .partition_point(|waiter| waiter.leave <= leave);
            state.waiting.insert(
                place,
                Waiter {
                    bytes,
                    leave,
                    ready,
                },
            );
            wait
        };

        // A waiter is only dropped after it got its reservation.
        ready.await.unwrap_or_else(|_| Reservation {
            budget: self.clone(),
            bytes: 0,
        })
    }

    /// Reserves `bytes` without waiting, if that leaves at least `leave` bytes free and no waiting
    /// request has priority.
    pub fn try_reserve(&self, bytes: usize, leave: usize) -> Option<Reservation> {
        let bytes = self.at_most(bytes, leave);
        let mut state = self.state.lock();
        let taken = !state.is_preceded(leave) && state.take(bytes, leave);
        taken.then(|| Reservation {
            budget: self.clone(),
            bytes,
        })
    }

    fn at_most(&self, bytes: usize, leave: usize) -> usize {
        bytes.min(self.capacity.saturating_sub(leave))
    }

    /// Returns the free bytes.
    pub fn free(&self) -> usize {
        self.state.lock().free
    }

    /// Returns the number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.state
            .lock()
            .waiting
            .iter()
            .filter(|waiter| !waiter.ready.is_closed())
            .count()
    }

    fn give_back(&self, bytes: usize) {
        self.state.lock().free += bytes;
        debug_assert!(
            self.free() <= self.capacity,
            "more bytes were released than reserved"
        );
        self.serve_waiting();
    }

    fn serve_waiting(&self) {
        loop {
            let (ready, bytes) = {
                let mut state = self.state.lock();
                let Some(Waiter {
                    bytes,
                    leave,
                    ready,
                }) = state.waiting.pop_front()
                else {
                    return;
                };
                if ready.is_closed() {
                    continue;
                }
                if !state.take(bytes, leave) {
                    state.waiting.push_front(Waiter {
                        bytes,
                        leave,
                        ready,
                    });
                    return;
                }
                (ready, bytes)
            };
            // If the waiter was cancelled, its reservation is dropped here, and the next waiter can
            // use the bytes.
            drop(ready.send(Reservation {
                budget: self.clone(),
                bytes,
            }));
        }
    }
}

impl Reservation {
    /// Adds another reservation of the same budget.
    pub fn join(&mut self, mut other: Reservation) {
        debug_assert!(
            Arc::ptr_eq(&self.budget.state, &other.budget.state),
            "bytes must return to their own budget"
        );
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Moves up to `bytes` to a reservation of their own.
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let budget = self.budget.clone();
        Self { budget, bytes }
    }

    /// Shrinks the reservation to `bytes`, and releases the rest.
    pub fn shrink_to(&mut self, bytes: usize) {
        let spare = self.bytes.saturating_sub(bytes);
        if spare > 0 {
            self.bytes -= spare;
            self.budget.give_back(spare);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.give_back(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn first_reservations_are_served_in_order_before_later_ones() {
        let budget = ByteBudget::new(10);
        let held = match poll(pin!(budget.reserve(6, 0))) {
            Poll::Ready(held) => held,
            Poll::Pending => panic!("there is room"),
        };

        let (mut large, mut small) = (pin!(budget.reserve(8, 0)), pin!(budget.reserve(1, 0)));
        assert!(poll(large.as_mut()).is_pending());
        assert!(
            poll(small.as_mut()).is_pending(),
            "the small one does not overtake"
        );
        assert!(
            budget.try_reserve(1, 0).is_none(),
            "no second chunk while another request waits for its first"
        );
        drop(held);
        let Poll::Ready(_large) = poll(large.as_mut()) else {
            panic!("its turn")
        };
        let Poll::Ready(_small) = poll(small.as_mut()) else {
            panic!("there is enough memory for both")
        };
        assert_eq!((budget.free(), budget.waiting()), (1, 0));
        assert!(budget.try_reserve(1, 0).is_some());
    }

    #[test]
    fn cancelled_waiter_keeps_no_memory() {
        let budget = ByteBudget::new(4);
        let held = budget.try_reserve(4, 0);
        {
            let mut gone = pin!(budget.reserve(4, 0));
            assert!(poll(gone.as_mut()).is_pending());
        }
        drop(held);
        assert_eq!((budget.free(), budget.waiting()), (4, 0));
    }

    #[test]
    fn released_bytes_serve_waiters_at_once() {
        let budget = ByteBudget::new(10);
        let mut held = budget.try_reserve(8, 0).unwrap();
        let mut waiter = pin!(budget.reserve(5, 0));
        assert!(poll(waiter.as_mut()).is_pending());
        held.shrink_to(9);
        assert!(poll(waiter.as_mut()).is_pending());
        held.shrink_to(5);
        let Poll::Ready(_other) = poll(waiter.as_mut()) else {
            panic!("there is room now")
        };
        assert_eq!(budget.free(), 0);
        drop(held);
        assert_eq!(budget.free(), 5);
    }

    #[test]
    fn more_than_all_is_all() {
        let budget = ByteBudget::new(4);
        assert!(poll(pin!(budget.reserve(100, 0))).is_ready());
    }

    #[test]
    fn requests_that_leave_less_are_served_first() {
        let budget = ByteBudget::new(10);
        let held = budget.try_reserve(8, 2).unwrap();
        let mut large = pin!(budget.reserve(4, 4));
        assert!(poll(large.as_mut()).is_pending());
        let Poll::Ready(small) = poll(pin!(budget.reserve(1, 0))) else {
            panic!("one is free for small requests")
        };
        let mut other = pin!(budget.reserve(2, 0));
        assert!(poll(other.as_mut()).is_pending());
        assert!(budget.try_reserve(1, 0).is_none(), "the other came first");
        drop(small);
        let Poll::Ready(_other) = poll(other.as_mut()) else {
            panic!("it overtakes the large one")
        };
        assert!(poll(large.as_mut()).is_pending());
        drop(held);
        let Poll::Ready(_large) = poll(large.as_mut()) else {
            panic!("4 of 8, and 4 are left")
        };
    }
}
