//! The runtime of openraft: tokio, with random numbers that a simulation can repeat.
//!
//! openraft draws random times, so that the members of a group do not all begin an election at
//! once. A simulation must get the same times whenever it runs with the same seed.

use std::cell::Cell;
use std::time::Duration;

use openraft::OptionalSend;
use openraft::async_runtime::AsyncRuntime;
use openraft::impls::TokioRuntime;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

thread_local! {
    /// Seed of the next generator on this thread. `None` outside of simulations.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds the random election timeouts of all groups on this thread.
pub fn seed_elections(seed: u64) {
    SEED.set(Some(seed));
}

/// Returns a random number, which a simulation can repeat.
pub(crate) fn random() -> u64 {
    Runtime::thread_rng().next_u64()
}

/// Tokio, but random numbers come from [`seed_elections`] if it was called.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = StdRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn thread_rng() -> StdRng {
        let Some(seed) = SEED.get() else {
            return rand::make_rng();
        };
        SEED.set(Some(seed.wrapping_add(1)));
        StdRng::seed_from_u64(seed)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(platform::workers::watched("Raft", future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_determine_all_random_numbers() {
        let draw = |seed| {
            seed_elections(seed);
            [(); 3].map(|()| Runtime::thread_rng().next_u64())
        };
        let first = draw(7);
        assert_eq!(first, draw(7));
        assert_ne!(first, draw(8));
        assert_ne!(first[0], first[1]);

        SEED.set(None);
        assert_ne!(
            Runtime::thread_rng().next_u64(),
            Runtime::thread_rng().next_u64()
        );
    }
}
