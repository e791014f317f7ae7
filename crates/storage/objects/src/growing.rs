//! The upload buffer for one chunk or stripe of an S3 upload. Its memory grows as the bytes arrive.
//!
//! S3 clients cannot see where a body is cut into chunks. So a slow upload never has to wait for
//! memory while it holds some: if its buffer cannot grow by another step, it writes a shorter chunk
//! or stripe, which frees the buffer. For example, if the uploads' share of the memory budget is 63
//! MiB, a hundred slow uploads write stripes of about 600 KiB, whereas a single upload writes
//! stripes of 8 MiB.
//!
//! | Part of the uploads' share | For |
//! |---|---|
//! | 1/2 | steps of 128 KiB; an eighth of this is only for first steps |
//! | 1/3 | full-size buffers with their parity, for uploads whose first step has arrived fast |
//! | the rest | short uploads, and the parity of buffers that are complete |
//!
//! So slow uploads cannot take the memory of fast uploads. Fast uploads wait for each other,
//! because the disks are their limit, and shorter chunks would cost more seeks and more metadata.
//! A compressed upload takes steps as long as there are any, because its limit is the processor.
//!
//! The steps of a buffer must be copied into one piece of memory in the end. On a busy server, even
//! fast clients get steps, and that copy makes the server busier still. So while few uploads need
//! steps, a *steady* upload, which averages at least 1 MiB/s, borrows their memory for a full-size
//! buffer. The loan is reviewed every second, and ends if the upload is no longer steady or the
//! steps have become scarce.
//!
//! An upload that begins fast and then slows down is only recognized when it holds memory. Three
//! rules keep many such uploads from delaying others:
//!
//! - If a full-size buffer is late while most such buffers wait for their clients, the disks are
//!   not the limit. All uploads then stop waiting for that memory, and write shorter chunks.
//! - A buffer that has not filled a step in a second ends early if first steps are scarce.
//! - The last sixteenth of the steps is [divided among clients](platform::shares), so that no
//!   client can take all first steps.

use std::sync::Arc;
use std::time::Duration;

use datapath::{KeepAlive, Reservation};
use platform::pages::Gathered;
use platform::shares::Permit;
use tokio::time::{Instant, timeout};

use crate::memory::{DIVIDED_STEPS, Memory, SLOW_UPLOAD_AFTER, STEP_BYTES};

/// The length from which a buffer shows the speed of its client. The first few steps of data may
/// have been waiting in the socket's buffers.
const SAMPLE_BYTES: usize = 8 * STEP_BYTES;

/// Bytes per second below which a client is slow. The limit is low, because the measured time
/// includes hashing, which on busy cores could make a fast client seem slow.
const SLOW_RATE: f64 = (1 << 20) as f64;

/// Bytes per second at which a slow client counts as fast again. This is two stripes of the default
/// size per second.
const FAST_RATE: f64 = (16 << 20) as f64;

/// Maximum time that a fast upload waits for memory before it writes a shorter chunk or stripe.
/// This is a third of the default time after which a wait for memory fails the request.
const WHOLE_WITHIN: Duration = Duration::from_secs(10);

/// Time after a late full-size buffer in which no upload waits for such a buffer. The next slow
/// holder of that memory is late within this time too.
const STALLED_FOR: Duration = SLOW_UPLOAD_AFTER.saturating_mul(2);

/// The sizes of a full upload buffer, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct BufferSize {
    pub payload: usize,
    /// The size including padding and parity.
    pub stored: usize,
}

/// An upload buffer that is being filled.
pub(crate) struct UploadBuffer {
    memory: Memory,
    size: BufferSize,
    bytes: Gathered,
    /// The bytes after `bytes`, while the buffer grows in steps. Each step has an allocation of its
    /// own, because one growing allocation would be copied to fresh pages again and again.
    steps: Vec<Gathered>,
    reservation: BufferReservation,
    /// Counts the buffer in [`Memory::filling`] while its state is `Whole`.
    filling: Option<Reservation>,
    /// Lets the first step come from the part that is divided among clients.
    _permit: Option<Permit>,
    state: State,
    /// When a buffer that grows in steps is reviewed, unless it takes another step before.
    step_due: Instant,
    /// Whether the client was slow in an earlier buffer, or has failed to fill a full-size buffer
    /// in time.
    was_slow: bool,
    has_asked_for_whole: bool,
    /// Whether the buffer will probably end long before its full size, so that it must not borrow.
    prefers_steps: bool,
    /// The time spent waiting for the client.
    pub waited: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    /// The buffer has memory for this many bytes, and may get more.
    Steps(usize),
    /// The buffer has its full size, and shrinks if it is not filled by this deadline.
    Whole(Instant),
    /// The buffer has its full size in the memory for steps, and may have to shrink at this time.
    Borrowing(Instant),
    /// The buffer may not grow beyond this length, because it holds memory that is meant for fast
    /// uploads.
    Ending(usize),
}

/// The reservation of a buffer. Its bytes count both in the uploads' share and in one part of that
/// share.
struct BufferReservation {
    part: Reservation,
    share: Reservation,
}

impl UploadBuffer {
    /// Waits for the memory of a new buffer's first step. `client` names the sender.
    pub async fn begin(memory: &Memory, size: BufferSize, was_slow: bool, client: &str) -> Self {
        let step = size.payload.min(STEP_BYTES);
        let permit = memory.divided_steps.try_take(client);
        let leave = match permit {
            Some(_) => 0,
            None => memory.steps.capacity() / DIVIDED_STEPS,
        };
        let reservation = BufferReservation {
            part: memory.steps.reserve(step, leave).await,
            share: memory.uploads.reserve(step, last_eighth(memory)).await,
        };
        Self {
            was_slow,
            _permit: permit,
            ..Self::new(memory, size, reservation, State::Steps(step))
        }
    }

    /// Returns a full-size buffer, if that much of the memory for fast uploads is free.
    pub fn whole_now(memory: &Memory, size: BufferSize) -> Option<Self> {
        let bytes = size.stored.min(memory.whole.capacity());
        let reservation = BufferReservation {
            part: memory.whole.try_reserve(bytes, 0)?,
            share: memory.uploads.try_reserve(bytes, last_eighth(memory))?,
        };
        let mut upload_buffer = Self::new(memory, size, reservation, State::Steps(0));
        upload_buffer.become_whole();
        Some(upload_buffer)
    }

    fn new(
        memory: &Memory,
        size: BufferSize,
        reservation: BufferReservation,
        state: State,
    ) -> Self {
        Self {
            memory: memory.clone(),
            size,
            bytes: Gathered::new(0),
            steps: Vec::new(),
            reservation,
            filling: None,
            _permit: None,
            state,
            step_due: Instant::now() + SLOW_UPLOAD_AFTER,
            was_slow: false,
            has_asked_for_whole: false,
            prefers_steps: false,
            waited: Duration::ZERO,
        }
    }

    /// Returns the number of bytes so far.
    pub fn length(&self) -> usize {
        self.bytes.len() + self.steps.iter().map(Gathered::len).sum::<usize>()
    }

    /// Makes the buffer ask for its full size only if it gets no further step.
    pub fn prefer_steps(&mut self) {
        self.has_asked_for_whole = true;
        self.prefers_steps = true;
    }

    pub fn is_complete(&self) -> bool {
        self.length() == self.size.payload
    }

    /// Appends as many of `bytes` as fit, and returns their number. 0 means that the buffer takes
    /// no more.
    pub async fn add(&mut self, bytes: &[u8]) -> usize {
        if self.state == State::Steps(self.length()) {
            self.grow().await;
        }
        let covered = match self.state {
            State::Steps(covered) | State::Ending(covered) => covered,
            State::Whole(_) | State::Borrowing(_) => self.size.payload,
        };
        let taken = bytes.len().min(covered - self.length());
        match self.state {
            State::Steps(_) | State::Ending(_) => self.push_to_steps(&bytes[..taken]),
            State::Whole(_) | State::Borrowing(_) => self.bytes.push(&bytes[..taken]),
        }
        taken
    }

    fn push_to_steps(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let mut step = match self.steps.pop_if(|last| last.len() < STEP_BYTES) {
                Some(last) => last,
                None => Gathered::recycled(STEP_BYTES.min(self.size.payload - self.length())),
            };
            let (fitting, rest) = bytes.split_at(bytes.len().min(STEP_BYTES - step.len()));
            step.push(fitting);
            self.steps.push(step);
            bytes = rest;
        }
    }

    /// Returns the time at which to call [`Self::review`], if the buffer has memory to give back.
    pub fn review_at(&self) -> Option<Instant> {
        match self.state {
            State::Whole(until) | State::Borrowing(until) => Some(until),
            State::Steps(_) | State::Ending(_) => self.may_end().then_some(self.step_due),
        }
    }

    /// Handles a buffer that the client has not filled in time. Returns whether it must end now,
    /// because others need its memory.
    pub fn review(&mut self) -> bool {
        if matches!(self.state, State::Whole(_) | State::Borrowing(_)) {
            self.review_full_size();
        }
        self.step_due = Instant::now() + SLOW_UPLOAD_AFTER;
        let steps = &self.memory.steps;
        let is_needed = match self.state {
            State::Steps(_) => steps.free() < steps.capacity() / DIVIDED_STEPS + STEP_BYTES,
            State::Ending(_) => true,
            State::Whole(_) | State::Borrowing(_) => false,
        };
        is_needed && self.may_end()
    }

    fn may_end(&self) -> bool {
        self.length() >= STEP_BYTES
    }

    /// Takes a late buffer out of the memory for fast uploads. It shrinks unless it may borrow the
    /// memory for steps.
    fn review_full_size(&mut self) {
        self.was_slow = true;
        let filling = &self.memory.filling;
        if self.filling.is_some() && filling.free() <= filling.capacity() / 2 {
            let until = Instant::now() + STALLED_FOR;
            self.memory.whole_stalled_until.send_replace(Some(until));
        }
        self.filling = None;

        let steps = &self.memory.steps;
        let may_borrow = if !self.is_steady() {
            false
        } else if matches!(self.state, State::Borrowing(_)) {
            // This limit is below that for new loans, so that a few more steps do not end a loan.
            steps.free() >= steps.capacity() / 4
        } else if let Some(part) = self.try_borrow() {
            self.reservation.part = part;
            true
        } else {
            false
        };
        if may_borrow {
            self.state = State::Borrowing(Instant::now() + SLOW_UPLOAD_AFTER);
        } else {
            self.shrink();
        }
    }

    /// Gives back the memory that the client has not filled.
    fn shrink(&mut self) {
        let covered = self.length().max(STEP_BYTES).min(self.size.payload);
        // Copy the bytes out of the pooled buffer, because even its unused pages may be resident.
        self.move_to(Gathered::new(0));
        self.reservation.share.shrink_to(covered);
        if matches!(self.state, State::Borrowing(_)) {
            self.reservation.part.shrink_to(covered);
            self.state = State::Steps(covered);
        } else if let Some(part) = self.memory.steps.try_reserve(covered, 0) {
            self.reservation.part = part;
            self.state = State::Steps(covered);
        } else {
            self.reservation.part.shrink_to(covered);
            self.state = State::Ending(covered);
        }
    }

    /// Returns whether the client is slow, judging by the bytes that it has sent so far.
    pub fn is_slow(&self) -> bool {
        // A client that was slow before must send a larger sample to count as fast.
        let is_proven = self.is_complete() || self.length() >= SAMPLE_BYTES;
        self.is_below(SLOW_RATE) || self.was_slow && (!is_proven || self.is_below(FAST_RATE))
    }

    fn is_steady(&self) -> bool {
        self.length() >= SAMPLE_BYTES && !self.is_below(SLOW_RATE)
    }

    fn is_below(&self, bytes_per_s: f64) -> bool {
        (self.length() as f64) < bytes_per_s * self.waited.as_secs_f64()
    }

    /// Returns the bytes in a buffer of `stored` bytes, together with its reservation. This only
    /// waits for memory whose holders need no further memory, so it cannot deadlock.
    pub async fn finish(mut self, stored: usize) -> (Gathered, KeepAlive) {
        self.filling = None;
        if let State::Steps(covered) | State::Ending(covered) = self.state {
            let parity = stored
                .saturating_sub(covered)
                .min(last_eighth(&self.memory));
            self.reservation
                .share
                .join(self.memory.uploads.reserve(parity, 0).await);
            self.move_to(Gathered::new(stored));
        }
        self.reservation.share.shrink_to(stored);
        self.reservation.part.shrink_to(stored);
        (self.bytes, Arc::new(self.reservation))
    }

    async fn grow(&mut self) {
        let memory = self.memory.clone();
        let bytes = self.size.stored.min(memory.whole.capacity());
        let reserve = || async {
            BufferReservation {
                part: memory.whole.reserve(bytes, 0).await,
                share: memory.uploads.reserve(bytes, last_eighth(&memory)).await,
            }
        };
        let reserve_whole = || async {
            tokio::select! {
                biased;
                reservation = reserve() => Some(reservation),
                () = until_whole_stalls(&memory) => None,
            }
        };

        let is_fast = !self.is_slow();
        let mut whole = None;
        if is_fast && !std::mem::replace(&mut self.has_asked_for_whole, true) {
            whole = memory.while_others_advance(reserve_whole()).await.flatten();
        }
        if whole.is_none() && !self.borrow_full_size() && !self.take_step() && is_fast {
            whole = timeout(WHOLE_WITHIN, reserve_whole()).await.ok().flatten();
        }
        if let Some(reservation) = whole {
            self.reservation = reservation;
            self.become_whole();
        }
    }

    /// Reserves a full-size buffer in the memory for steps, if a third of that memory stays free.
    fn try_borrow(&self) -> Option<Reservation> {
        let steps = &self.memory.steps;
        let leave = steps.capacity() / 3;
        if self.prefers_steps || self.size.stored > steps.capacity() - leave {
            return None;
        }
        steps.try_reserve(self.size.stored, leave)
    }

    /// Grows the buffer of a steady upload to its full size, if the memory for steps has room.
    fn borrow_full_size(&mut self) -> bool {
        let (memory, stored) = (&self.memory, self.size.stored);
        if self.is_steady()
            && let Some(part) = self.try_borrow()
            && let Some(share) = memory.uploads.try_reserve(stored, last_eighth(memory))
        {
            self.move_to(Gathered::new(stored));
            self.reservation = BufferReservation { part, share };
            self.state = State::Borrowing(Instant::now() + SLOW_UPLOAD_AFTER);
            return true;
        }
        false
    }

    fn take_step(&mut self) -> bool {
        let memory = &self.memory;
        let step = STEP_BYTES.min(self.size.payload - self.length());
        if let Some(part) = memory.steps.try_reserve(step, memory.steps.capacity() / 8)
            && let Some(share) = memory.uploads.try_reserve(step, last_eighth(memory))
        {
            self.reservation.part.join(part);
            self.reservation.share.join(share);
            self.state = State::Steps(self.length() + step);
            self.step_due = Instant::now() + SLOW_UPLOAD_AFTER;
            return true;
        }
        false
    }

    fn become_whole(&mut self) {
        self.memory.count_fast_buffer();
        self.filling = self.memory.filling.try_reserve(self.size.stored, 0);
        self.state = State::Whole(Instant::now() + SLOW_UPLOAD_AFTER);
        self.move_to(Gathered::new(self.size.stored));
    }

    fn move_to(&mut self, mut buffer: Gathered) {
        buffer.push(self.bytes.as_mut());
        for mut step in self.steps.drain(..) {
            buffer.push(step.as_mut());
        }
        self.bytes = buffer;
    }
}

/// Waits until slow clients hold the memory for fast uploads.
async fn until_whole_stalls(memory: &Memory) {
    let mut stalled_until = memory.whole_stalled_until.subscribe();
    let is_stalled = |until: &Option<Instant>| until.is_some_and(|until| Instant::now() < until);
    // This cannot fail, because `memory` owns the sender.
    stalled_until.wait_for(is_stalled).await.ok();
}

/// Returns the bytes of the uploads' share that incomplete buffers must leave free, so that
/// complete buffers can always get the memory for their parity.
fn last_eighth(memory: &Memory) -> usize {
    memory.uploads.capacity() / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOAN: BufferSize = BufferSize {
        payload: 8 << 20,
        stored: 12 << 20,
    };

    /// Returns a buffer with `length` bytes, of a client that was slow in its previous buffer.
    async fn after_a_slow_buffer(memory: &Memory, length: usize, waited: Duration) -> UploadBuffer {
        let mut buffer = UploadBuffer::begin(memory, LOAN, true, "").await;
        buffer.waited = waited;
        fill(&mut buffer, length).await;
        buffer
    }

    fn pattern(range: std::ops::Range<usize>) -> Vec<u8> {
        range.map(|at| (at % 251) as u8).collect()
    }

    async fn fill(buffer: &mut UploadBuffer, length: usize) {
        while buffer.length() < length {
            let from = buffer.length();
            assert!(buffer.add(&pattern(from..length.min(from + 50_000))).await > 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_steady_upload_borrows_and_only_while_steps_are_plentiful() {
        // (KiB so far, seconds of waiting, MiB of the 72 for steps that others hold, borrows)
        for (length, waited, held, borrows) in [
            (1025, 1, 0, true),
            (1025, 1, 30, true),
            (1024, 1, 0, false),
            (1500, 2, 0, false),
            (1500, 1, 40, false),
        ] {
            let memory = Memory::new(256 << 20);
            let _others = memory.steps.reserve(held << 20, 0).await;
            let waited = Duration::from_secs(waited);
            let buffer = after_a_slow_buffer(&memory, length << 10, waited).await;
            let case = format!("{length} KiB in {waited:?}, beside {held} MiB");
            assert_eq!(
                matches!(buffer.state, State::Borrowing(_)),
                borrows,
                "{case}"
            );
            assert_eq!(memory.used() == LOAN.stored, borrows, "{case}");
            assert_eq!(memory.whole.free(), memory.whole.capacity());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_buffer_keeps_its_bytes_in_place_until_its_loan_ends() {
        const LENGTH: usize = 2 << 20;
        // (seconds of waiting at the second review, MiB that others take before it, loan continues)
        for (waited, taken, continues) in [(2, 0, true), (3, 0, false), (2, 50, false)] {
            let memory = Memory::new(256 << 20);
            let mut buffer = UploadBuffer::whole_now(&memory, LOAN).unwrap();
            fill(&mut buffer, LENGTH).await;
            let address = buffer.bytes.as_mut().as_ptr().addr();

            buffer.waited = Duration::from_secs(1);
            buffer.review();
            assert_eq!(buffer.bytes.as_mut().as_ptr().addr(), address);
            assert_eq!(memory.whole.free(), memory.whole.capacity());

            buffer.waited = Duration::from_secs(waited);
            let others = memory.steps.reserve(taken << 20, 0).await;
            buffer.review();
            drop(others);
            let reserved = if continues { LOAN.stored } else { LENGTH };
            assert_eq!(memory.used(), reserved);
            assert_eq!(memory.steps.capacity() - memory.steps.free(), reserved);

            fill(&mut buffer, LOAN.payload).await;
            let (bytes, reservation) = buffer.finish(LOAN.stored).await;
            assert!(bytes.finish() == pattern(0..LOAN.payload));
            assert_eq!(memory.used(), LOAN.stored);
            drop(reservation);
            assert_eq!(memory.used(), 0);
        }
    }
}
