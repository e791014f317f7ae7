//! Measures the kernels, and chooses the one that does the waiting work in the least time.
//!
//! No rule predicts the best kernel from the instructions that a processor has. For example, an
//! addition in a vector register takes one cycle on most processors and two on some, and the SHA
//! instructions differ by a factor of three. A measurement takes a few milliseconds.

use std::time::Duration;

use crate::kernel::{BLOCK, Kernel, Lanes};
use crate::{Algorithm, LANES};

/// The turns of a kernel's loop in one measurement, which then takes about 20 µs.
const TURNS: usize = 128;

/// How often each kernel is measured. The shortest time counts, because other threads and
/// interrupts can only add to it.
const ROUNDS: usize = 12;

/// A kernel computes both algorithms only if separate kernels would take this many times as long.
/// Such a kernel advances each MD5 more slowly, and an upload is never faster than its MD5. On a
/// Xeon with a gain of 1.15, mixing made a single upload slower.
const WORTH_MIXING: f64 = 1.25;

/// Whether a kernel may compute both algorithms. That saves processor time, but each message
/// advances more slowly than on a core of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs)]
pub enum Mixing {
    Allowed,
    Avoided,
}

/// The kernels of this processor, each with its time for the same number of turns of its loop.
#[derive(Clone, Debug)]
pub struct Speeds(Vec<(Kernel, Duration)>);

impl Speeds {
    /// Measures all kernels. `time` must call its argument, and return how long that took.
    pub fn measure(mut time: impl FnMut(&mut dyn FnMut()) -> Duration) -> Self {
        let blocks = vec![[0x5a; BLOCK]; TURNS];
        let kernels = Kernel::available().into_iter();
        let mut all: Vec<_> = kernels.map(|kernel| (kernel, Duration::MAX)).collect();
        // Each round measures all kernels, so that a slow period of the machine affects them alike.
        for _ in 0..ROUNDS {
            for (kernel, shortest) in &mut all {
                let mut lanes = Algorithm::ALL.map(|_| Lanes {
                    blocks: [&blocks; LANES],
                    ..Lanes::default()
                });
                let took = time(&mut || kernel.compress(&mut lanes, TURNS));
                *shortest = took.min(*shortest).max(Duration::from_nanos(1));
            }
        }
        Self(all)
    }

    /// Returns the best kernel for these numbers of MD5 and SHA-256 messages. It computes `urgent`,
    /// of which there must be a message, and no algorithm without a message.
    pub fn choose(&self, messages: [usize; 2], urgent: Algorithm, mixing: Mixing) -> Kernel {
        assert!(messages[urgent as usize] > 0, "no message is waiting");
        let mixed = (mixing == Mixing::Allowed).then(|| self.best_mixed(messages));
        (mixed.flatten()).unwrap_or_else(|| self.best_alone(urgent, messages).0)
    }

    /// Returns the best kernel that computes both algorithms, if it is worth using for these
    /// numbers of messages.
    pub fn best_mixed(&self, messages: [usize; 2]) -> Option<Kernel> {
        if messages.contains(&0) {
            return None;
        }
        // In one second, a mixed kernel does work for which the best separate kernels would need
        // this many seconds.
        let rates = Algorithm::ALL.map(|algorithm| self.best_alone(algorithm, messages).1);
        let gain = |measured: &(Kernel, Duration)| -> f64 {
            let share = |of: Algorithm| rate(measured, of, messages) / rates[of as usize];
            Algorithm::ALL.map(share).iter().sum()
        };
        let mixed = self.0.iter().filter(|(kernel, _)| is_mixed(*kernel));
        let gains = mixed.map(|measured| (measured.0, gain(measured)));
        best(gains.filter(|(_, gain)| *gain >= WORTH_MIXING)).map(|(kernel, _)| kernel)
    }

    /// Returns the best kernel that computes only `algorithm`, and its rate.
    fn best_alone(&self, algorithm: Algorithm, messages: [usize; 2]) -> (Kernel, f64) {
        let pure = self.0.iter().filter(|(kernel, _)| !is_mixed(*kernel));
        let rates = pure.map(|measured| (measured.0, rate(measured, algorithm, messages)));
        best(rates).expect("the libraries run everywhere")
    }
}

fn is_mixed(kernel: Kernel) -> bool {
    Algorithm::ALL.iter().all(|of| kernel.lanes(*of) > 0)
}

/// Returns a figure that is proportional to the bytes of `algorithm` that a kernel hashes in a
/// second. Lanes without a message do not count.
fn rate((kernel, took): &(Kernel, Duration), algorithm: Algorithm, messages: [usize; 2]) -> f64 {
    let used = kernel.lanes(algorithm).min(messages[algorithm as usize]);
    used as f64 / kernel.turns(algorithm) as f64 / took.as_secs_f64()
}

fn best(scores: impl Iterator<Item = (Kernel, f64)>) -> Option<(Kernel, f64)> {
    scores.max_by(|one, other| one.1.total_cmp(&other.1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Algorithm::{Md5, Sha256};

    /// Returns kernels with these lanes, turns for a block of SHA-256, and times for a turn.
    fn speeds(table: &[([usize; 2], usize, u64)]) -> Speeds {
        let measured =
            |&(lanes, turns, ns)| (Kernel::described(lanes, turns), Duration::from_nanos(ns));
        Speeds(table.iter().map(measured).collect())
    }

    #[test]
    fn choice_follows_the_mix_and_the_processor() {
        #[rustfmt::skip]
        let with_sha = speeds(&[
            ([1, 0], 1, 82), ([2, 0], 1, 83), ([8, 0], 1, 150), ([0, 1], 1, 38), ([0, 2], 1, 42),
            ([0, 8], 4, 60), ([1, 2], 1, 84), ([2, 3], 1, 98),
        ]);
        #[rustfmt::skip]
        let with_avx512 = speeds(&[
            ([1, 0], 1, 153), ([8, 0], 1, 113), ([0, 1], 1, 250), ([0, 8], 4, 72), ([8, 8], 4, 165),
        ]);
        let fast_mix = speeds(&[([8, 0], 1, 110), ([0, 8], 4, 70), ([8, 8], 4, 120)]);
        use Mixing::{Allowed, Avoided};
        #[rustfmt::skip]
        let cases = [
            // processor   messages urgent  mixing   lanes
            (&with_sha,    [1, 0],  Md5,    Allowed, [1, 0]),
            (&with_sha,    [2, 0],  Md5,    Allowed, [2, 0]),
            (&with_sha,    [8, 0],  Md5,    Allowed, [8, 0]),
            (&with_sha,    [0, 6],  Sha256, Allowed, [0, 2]),
            (&with_sha,    [1, 2],  Md5,    Allowed, [1, 2]),
            (&with_sha,    [2, 6],  Sha256, Allowed, [2, 3]),
            (&with_sha,    [2, 6],  Md5,    Avoided, [2, 0]),
            (&with_sha,    [2, 6],  Sha256, Avoided, [0, 2]),
            (&with_avx512, [1, 0],  Md5,    Allowed, [8, 0]),
            (&with_avx512, [0, 1],  Sha256, Allowed, [0, 1]),
            (&with_avx512, [0, 2],  Sha256, Allowed, [0, 8]),
            (&with_avx512, [3, 6],  Md5,    Allowed, [8, 0]),
            (&with_avx512, [3, 6],  Sha256, Allowed, [0, 8]),
            (&fast_mix,    [3, 6],  Md5,    Allowed, [8, 8]),
        ];
        for (nth, (speeds, messages, urgent, mixing, lanes)) in cases.into_iter().enumerate() {
            let kernel = speeds.choose(messages, urgent, mixing);
            assert_eq!(Algorithm::ALL.map(|of| kernel.lanes(of)), lanes, "{nth}");
        }
    }

    #[test]
    fn any_clock_gives_a_kernel_that_fits() {
        let mut state = 1_u64;
        let mut noise = || {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
            Duration::from_nanos(state >> 50)
        };
        let clocks: [&mut dyn FnMut() -> Duration; 2] = [&mut || Duration::ZERO, &mut noise];
        for clock in clocks {
            let speeds = Speeds::measure(|work| {
                work();
                clock()
            });
            for messages in [[1, 0], [0, 1], [1, 1], [20, 3], [0, 20]] {
                let waiting = Algorithm::ALL.into_iter();
                for urgent in waiting.filter(|of| messages[*of as usize] > 0) {
                    let kernel = speeds.choose(messages, urgent, Mixing::Allowed);
                    assert!(kernel.lanes(urgent) > 0);
                    let has_input =
                        |of: Algorithm| kernel.lanes(of) == 0 || messages[of as usize] > 0;
                    assert!(Algorithm::ALL.into_iter().all(has_input));
                }
            }
        }
    }
}
