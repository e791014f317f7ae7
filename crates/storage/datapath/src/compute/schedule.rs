//! Decides which waiting jobs a thread runs next.
//!
//! The oldest job decides what the thread does. If it is a hash, the thread also takes the other
//! hashes that fit into the best [`Kernel`] for the waiting mix, and advances them together by one
//! slice. Unfinished hashes then go to the end of the queue. So a short job never waits for the
//! whole of a long one, and twelve shards keep eight lanes full until all are done.
//!
//! No job waits for a partner. Groups form because jobs pile up while the cores are busy, and only
//! then is it worth saving processor time.

use std::collections::VecDeque;

use lanes::{Algorithm, Kernel, LANES, Mixing, Speeds};

use super::hash_job::HashJob;

/// A job that is not a hash.
pub(super) type Function = Box<dyn FnOnce() + Send>;

/// The next work of a thread.
pub(super) enum Work {
    Function(Function),
    /// Jobs for one slice, which the thread must end with [`Schedule::end_slice`].
    Slice(Slice, Vec<HashJob>),
}

/// A slice that a thread is running.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    pub kernel: Kernel,
    /// The number of its jobs for each algorithm.
    hashes: [usize; 2],
}

/// The state of the machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cores {
    pub are_busy: bool,
    /// Whether another thread could take the jobs that this thread leaves.
    pub has_free_thread: bool,
}

/// The waiting jobs, each with a number that gives the order of their arrival.
#[derive(Default)]
pub(super) struct Schedule {
    functions: VecDeque<(u64, Function)>,
    /// The jobs of each algorithm.
    hashes: [VecDeque<(u64, HashJob)>; 2],
    arrivals: u64,
    /// The number of running slices that compute each algorithm.
    running_slices: [usize; 2],
    /// The number of jobs in those slices.
    running_hashes: [usize; 2],
    /// The best kernel for many hashes of each algorithm. `None` until a thread has taken work.
    widest: Option<[Kernel; 2]>,
    /// The kernel for both algorithms, if that was the best when both last had jobs.
    mixed: Option<Kernel>,
}

/// Returns how many hashes a thread with this kernel must have before a further thread begins,
/// while the cores are busy. With two for each lane, the lanes of all threads stay full. A kernel
/// with one lane gains nothing from a group.
fn hashes_per_busy_thread(kernel: Kernel) -> usize {
    match Algorithm::ALL.map(|of| kernel.lanes(of)).iter().sum() {
        1 => 1,
        lanes => 2 * lanes,
    }
}

impl Schedule {
    pub fn add_function(&mut self, function: Function) {
        self.arrivals += 1;
        self.functions.push_back((self.arrivals, function));
    }

    pub fn add_hash(&mut self, job: HashJob) {
        self.arrivals += 1;
        self.hashes[job.algorithm() as usize].push_back((self.arrivals, job));
    }

    /// Returns whether a further thread would find work.
    pub fn has_work(&self, are_cores_busy: bool) -> bool {
        !self.functions.is_empty() || self.oldest_hash(are_cores_busy).is_some()
    }

    /// Returns the number of waiting and running hashes for each algorithm.
    fn all_hashes(&self) -> [usize; 2] {
        [0, 1].map(|at| self.hashes[at].len() + self.running_hashes[at])
    }

    /// Returns the oldest hash that need not be left to the threads that already run slices.
    fn oldest_hash(&self, are_cores_busy: bool) -> Option<(u64, Algorithm)> {
        let (slices, hashes) = (self.running_slices, self.all_hashes());
        let is_served = |at: usize| {
            let (kernel, slices, hashes) = match (self.mixed, self.widest) {
                (Some(mixed), _) => (mixed, slices[0].max(slices[1]), hashes[0] + hashes[1]),
                (None, Some(widest)) => (widest[at], slices[at], hashes[at]),
                (None, None) => return false,
            };
            are_cores_busy && slices * hashes_per_busy_thread(kernel) >= hashes
        };
        let oldest = |of: Algorithm| {
            let (number, _) = self.hashes[of as usize].front()?;
            (!is_served(of as usize)).then_some((*number, of))
        };
        let all = Algorithm::ALL.into_iter().filter_map(oldest);
        all.min_by_key(|(number, _)| *number)
    }

    /// Removes and returns the next work for a thread.
    pub fn take(&mut self, speeds: &Speeds, cores: Cores) -> Option<Work> {
        if !self.all_hashes().contains(&0) {
            self.mixed = speeds.best_mixed(self.all_hashes());
        }
        let widest = |of| speeds.choose([LANES; 2], of, Mixing::Avoided);
        self.widest
            .get_or_insert_with(|| Algorithm::ALL.map(widest));

        let function = self.functions.front().map(|(number, _)| *number);
        let hash = self.oldest_hash(cores.are_busy);
        let hash = hash.filter(|(number, _)| function.is_none_or(|function| *number < function));
        let Some((_, oldest)) = hash else {
            return Some(Work::Function(self.functions.pop_front()?.1));
        };

        let mixing = if cores.has_free_thread && !cores.are_busy {
            Mixing::Avoided
        } else {
            Mixing::Allowed
        };
        let kernel = speeds.choose(self.hashes.each_ref().map(VecDeque::len), oldest, mixing);
        let mut jobs = Vec::new();
        let hashes = Algorithm::ALL.map(|algorithm| {
            let at = algorithm as usize;
            let count = kernel.lanes(algorithm).min(self.hashes[at].len());
            jobs.extend(self.hashes[at].drain(..count).map(|(_, job)| job));
            self.running_slices[at] += usize::from(count > 0);
            self.running_hashes[at] += count;
            count
        });
        Some(Work::Slice(Slice { kernel, hashes }, jobs))
    }

    /// Records the end of a slice. `left` are the jobs that continue its messages.
    pub fn end_slice(&mut self, slice: Slice, left: Vec<HashJob>) {
        for (at, count) in slice.hashes.into_iter().enumerate() {
            self.running_slices[at] -= usize::from(count > 0);
            self.running_hashes[at] -= count;
        }
        left.into_iter().for_each(|job| self.add_hash(job));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lanes::Algorithm::{Md5, Sha256};

    use super::super::hash_job::hash_slice;
    use super::*;

    const IDLE: Cores = Cores {
        are_busy: false,
        has_free_thread: true,
    };

    const BUSY: Cores = Cores {
        are_busy: true,
        has_free_thread: true,
    };

    fn is_mixed(kernel: &Kernel) -> bool {
        kernel.lanes(Md5) > 0 && kernel.lanes(Sha256) > 0
    }

    /// Returns speeds by which the kernels for both algorithms take `mixed_us`, and all others 100.
    fn speeds(mixed_us: u64) -> Speeds {
        let mut kernels = Kernel::available().into_iter().cycle();
        Speeds::measure(|_| {
            let is_mixed = is_mixed(&kernels.next().unwrap());
            Duration::from_micros(if is_mixed { mixed_us } else { 100 })
        })
    }

    fn with_hashes(hashes: &[(Algorithm, usize)]) -> Schedule {
        let mut schedule = Schedule::default();
        for &(algorithm, bytes) in hashes {
            schedule.add_hash(HashJob::of_zeros(algorithm, bytes));
        }
        schedule
    }

    /// Runs the next work. Returns the KiB that are left of each of its hashes.
    fn run_next(schedule: &mut Schedule, speeds: &Speeds, cores: Cores) -> Vec<usize> {
        let Work::Slice(slice, mut jobs) = schedule.take(speeds, cores).unwrap() else {
            return Vec::new();
        };
        hash_slice(slice.kernel, &mut jobs);
        let left = jobs.iter().map(|job| job.bytes() >> 10).collect();
        schedule.end_slice(slice, jobs.into_iter().filter_map(HashJob::next).collect());
        left
    }

    #[test]
    fn hash_joins_a_longer_one_after_a_slice_and_leaves_before_it() {
        let (mut schedule, speeds) = (with_hashes(&[(Md5, 1 << 20)]), speeds(100));
        assert_eq!(run_next(&mut schedule, &speeds, BUSY), [896]);
        schedule.add_hash(HashJob::of_zeros(Md5, 100 << 10));
        assert_eq!(run_next(&mut schedule, &speeds, BUSY), [796, 0]);
        assert_eq!(run_next(&mut schedule, &speeds, BUSY), [668]);
    }

    #[test]
    fn function_waits_for_one_slice_of_a_long_hash() {
        let (mut schedule, speeds) = (with_hashes(&[(Md5, 1 << 20)]), speeds(100));
        schedule.add_function(Box::new(|| ()));
        let order = [(); 3].map(|()| run_next(&mut schedule, &speeds, BUSY));
        assert_eq!(order, [vec![896], vec![], vec![768]]);
    }

    #[test]
    fn only_idle_cores_give_a_new_hash_a_thread_of_its_own() {
        let (mut schedule, speeds) = (with_hashes(&[(Md5, 1000)]), speeds(100));
        let _running = schedule.take(&speeds, BUSY);
        schedule.add_hash(HashJob::of_zeros(Md5, 1000));
        assert!(schedule.has_work(false));
        assert!(!schedule.has_work(true) && schedule.take(&speeds, BUSY).is_none());

        for _ in 1..2 * speeds.choose([LANES, 0], Md5, Mixing::Avoided).lanes(Md5) {
            schedule.add_hash(HashJob::of_zeros(Md5, 1000));
        }
        assert!(schedule.has_work(true), "one thread is not enough");
    }

    #[test]
    fn hashes_that_gain_nothing_from_a_group_get_their_own_threads_on_busy_cores() {
        let mut kernels = Kernel::available().into_iter().cycle();
        let speeds = Speeds::measure(|_| {
            let lanes = Algorithm::ALL.map({
                let kernel = kernels.next().unwrap();
                move |of| kernel.lanes(of)
            });
            Duration::from_micros(if lanes[0] + lanes[1] == 1 { 1 } else { 100 })
        });
        let mut schedule = with_hashes(&[(Sha256, 1000); 6]);
        let slices = std::iter::from_fn(|| schedule.take(&speeds, BUSY));
        assert_eq!(slices.count(), 6);
    }

    #[test]
    fn algorithms_share_a_thread_only_if_the_cores_are_busy_and_that_saves_time() {
        let can_mix = Kernel::available().iter().any(is_mixed);
        for (cores, mixed_us, shares) in
            [(BUSY, 100, can_mix), (IDLE, 100, false), (BUSY, 190, false)]
        {
            let speeds = speeds(mixed_us);
            let mut schedule = with_hashes(&[(Md5, 1 << 20), (Sha256, 1 << 20)]);
            let hashes = run_next(&mut schedule, &speeds, cores).len();
            assert_eq!(hashes == 2, shares, "{cores:?} {mixed_us}");

            let mut schedule = with_hashes(&[(Md5, 1 << 20)]);
            let _running = schedule.take(&speeds, cores);
            schedule.add_hash(HashJob::of_zeros(Sha256, 1 << 20));
            let second = schedule.take(&speeds, cores);
            assert_eq!(second.is_none(), shares, "{cores:?} {mixed_us}");
        }
    }
}
