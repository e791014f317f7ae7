//! Distributes the memory of the byte budget (`EDGE_BODY_BUDGET`), so that slow clients do not stop
//! others.
//!
//! | Share | Of the budget | For |
//! |---|---|---|
//! | small | 1/16 | requests of at most 64 KiB, in both directions |
//! | reads | 6/16 | chunks for readers |
//! | uploads | 9/16 | chunks and stripes from uploads |
//!
//! **Small requests.** They only hold memory of the budget while the gateway works with the data
//! nodes, and never while it waits for the client. An upload reserves memory when its body is
//! complete. A read releases it when its bytes go to the connection. So the buffers of slow clients
//! are not part of the budget. They have at most 64 KiB for each connection, and the number of
//! connections is limited.
//!
//! **Reads.** A fast client gets chunks in ranges of 1 MiB. A slow client would hold such a range
//! for a long time (10 s at 100 KB/s), so it gets ranges of 256 KiB. Reads for fast clients leave a
//! third of the share free, so there is always memory for short ranges. Reads further ahead leave
//! two thirds free, so a client that stops reading does not slow down the others.
//!
//! **Paused reads.** A download that waits for its client [gives its buffers back](crate::paused).
//! It cannot give back a buffer that its connection still refers to, so such buffers take at most a
//! third of the share. Once that third is used, downloads hand copies of 64 KiB to their
//! connections instead, which are not part of the budget.
//!
//! **Backups.** The messages of `kvfs backup` wait in the same queue as the reads of fast clients.
//! They take at most a third of that share, because a slow link can hold them for a long time.
//!
//! **Uploads through S3** get [buffers that grow](crate::growing) with their bytes. The next two
//! paragraphs apply instead if the chunk boundaries cannot be moved: in the native API, and with
//! content-defined chunking.
//!
//! **Uploads.** Memory for a chunk is reserved in quarters, as its bytes arrive. If incomplete
//! chunks held all memory, the uploads would deadlock. So reserving the first quarter must leave
//! 4/8 of the share free, the second 3/8, the third 2/8 and the last 1/8. A quarter takes at most
//! 1/8. An upload that has its last quarter needs no more memory, so it writes its chunk and
//! releases the memory. If no upload has its last quarter, at least 2/8 are free, so an upload can
//! get its last quarter. If no upload has even its third quarter, 3/8 are free, and so on. So at
//! least one upload can always continue. (Ordering resources prevents deadlocks: Havender,
//! "Avoiding deadlock in multitasking systems", 1968.)
//!
//! **Fast uploads.** Uploads could use all of their share, but a third of it is enough to keep the
//! disks busy. So an upload first tries to reserve a whole chunk in this third, and waits briefly
//! for other uploads to free memory there. It receives a chunk while it writes the previous chunk
//! only if there is memory for both. An upload that needs more than a second for a chunk is slow.
//! It keeps only the quarters that it uses, so it does not block the fast uploads.
//!
//! **Short uploads.** An upload that announces at most 1 MiB reserves all its memory at once, and
//! need not leave any memory free. So the last 1/8 of the share is only for short uploads, and
//! large uploads cannot block them. Short uploads never wait for more memory, so they always
//! finish.
//!
//! A quarter of a very large chunk may be more than 1/8 of the share. It is then counted as 1/8,
//! and the memory exceeds the budget a little.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use datapath::{ByteBudget, Reservation};
use domain::stripe::SMALL_BODY_BYTES;
use platform::shares::Shares;
use platform::sync::watch;
use tokio::time::{Instant, timeout};

/// Largest number of bytes in a small request. A connection may use the same amount for its
/// headers.
pub(crate) const SMALL_BYTES: u64 = 64 << 10;

/// Uploads up to this size reserve all their memory at once. It is a quarter of a default chunk,
/// which a large upload also reserves at once.
pub(crate) const SHORT_UPLOAD_BYTES: u64 = 1 << 20;

/// Time that an upload waits for the third of the share that is meant for fast uploads. If the
/// disks write 100 MiB/s, six other chunks finish in this time.
const FAST_UPLOAD_WITHIN: Duration = Duration::from_millis(250);

/// Maximum number of such waits in a row. An upload waits again only if other uploads got that
/// memory meanwhile. The disks are then the limit, and more chunks in memory would not make them
/// faster.
const FAST_UPLOAD_WAITS: u32 = 4;

/// An upload that needs longer than this for a chunk is slow.
pub(crate) const SLOW_UPLOAD_AFTER: Duration = Duration::from_secs(1);

/// Size of the ranges in which chunks are read. Ranges of 1 MiB gave the same throughput as whole
/// chunks of 4 MiB, with a third of the memory.
pub(crate) const RANGE_BYTES: u32 = 1 << 20;

/// Size of the ranges for slow readers. At 100 KB/s, such a range takes a few seconds.
pub(crate) const SHORT_RANGE_BYTES: u32 = 256 << 10;

/// Time that a reader waits for memory before it uses a short range. Fast readers release their
/// memory within milliseconds.
pub(crate) const FAST_READ_WITHIN: Duration = Duration::from_secs(1);

/// If a read waits this long, slow clients must be holding the memory, because paused downloads
/// give theirs back within 2 s.
const STARVED_AFTER: Duration = Duration::from_secs(5);

const QUARTERS: usize = 4;

/// The step by which the buffer of an S3 upload grows. It is also the minimum length of each chunk
/// or stripe but the last. So it must exceed `SMALL_BODY_BYTES`, or a long upload whose first
/// buffer ends early would be mistaken for a small one, which gets no stripes.
pub(crate) const STEP_BYTES: usize = 2 * SMALL_BODY_BYTES as usize;

/// The fraction of the memory for steps that is divided among clients, as its denominator.
pub(crate) const DIVIDED_STEPS: usize = 16;

/// The shares of the budget.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    small: ByteBudget,
    reads: ByteBudget,
    /// Counts the memory of `reads` whose buffers were passed to connections without a copy.
    lent: ByteBudget,
    /// Counts the memory of `reads` that the messages of `kvfs backup` use.
    backups: ByteBudget,
    pub uploads: ByteBudget,
    /// Counts the part of `uploads` that S3 uploads have reserved for full-size buffers.
    pub whole: ByteBudget,
    /// Counts the part of `whole` whose buffers still wait for their bytes.
    pub filling: ByteBudget,
    /// Until this time, `whole` counts as held by slow clients, so that no upload waits for it.
    pub whole_stalled_until: watch::Sender<Option<Instant>>,
    /// Counts the part of `uploads` that S3 uploads have reserved in steps.
    pub steps: ByteBudget,
    /// The permits for the last first steps, of which no client gets all.
    pub divided_steps: Shares,
    /// Number of upload buffers that have got memory for fast uploads so far.
    fast_buffers: Arc<AtomicU64>,
    /// Each read that has waited for [`STARVED_AFTER`] holds a receiver, so the number of receivers
    /// is the number of starved reads.
    starved: watch::Sender<()>,
}

impl Memory {
    /// Creates the shares of `budget_bytes`.
    pub fn new(budget_bytes: usize) -> Self {
        let sixteenth = budget_bytes / 16;
        let steps_bytes = sixteenth * 9 / 2;
        Self {
            small: ByteBudget::new(sixteenth),
            reads: ByteBudget::new(sixteenth * 6),
            lent: ByteBudget::new(sixteenth * 2),
            backups: ByteBudget::new(sixteenth * 2),
            uploads: ByteBudget::new(sixteenth * 9),
            whole: ByteBudget::new(sixteenth * 3),
            filling: ByteBudget::new(sixteenth * 3),
            whole_stalled_until: watch::Sender::new(None),
            steps: ByteBudget::new(steps_bytes),
            divided_steps: Shares::new(steps_bytes / DIVIDED_STEPS / STEP_BYTES),
            fast_buffers: Arc::default(),
            starved: watch::Sender::new(()),
        }
    }

    /// Returns the free bytes of all shares.
    pub fn free(&self) -> usize {
        self.shares().map(ByteBudget::free).sum()
    }

    /// Returns the reserved bytes of all shares.
    pub fn used(&self) -> usize {
        self.shares().map(ByteBudget::capacity).sum::<usize>() - self.free()
    }

    /// Returns the number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.shares().map(ByteBudget::waiting).sum::<usize>() + self.steps.waiting()
    }

    fn shares(&self) -> impl Iterator<Item = &ByteBudget> {
        [&self.small, &self.reads, &self.uploads].into_iter()
    }

    /// Waits for the memory of a small read.
    pub async fn small_read(&self, bytes: usize) -> Reservation {
        self.small.reserve(bytes, 0).await
    }

    /// Waits for the memory of a read for a fast client.
    pub async fn fast_read(&self, bytes: usize) -> Reservation {
        self.reads.reserve(bytes, self.for_short_ranges()).await
    }

    /// Returns the memory of a read for a fast client, if it is free.
    pub fn fast_read_now(&self, bytes: usize) -> Option<Reservation> {
        self.reads.try_reserve(bytes, self.for_short_ranges())
    }

    /// Returns the memory for a second or later range that is read in advance, if it is free.
    pub fn spare_for_read(&self, bytes: usize) -> Option<Reservation> {
        self.reads.try_reserve(bytes, 2 * self.for_short_ranges())
    }

    /// Waits for the memory of a message of `kvfs backup`. A message that exceeds the backups'
    /// limit takes all of it, and so runs alone.
    pub async fn backup(&self, bytes: usize) -> [Reservation; 2] {
        let bytes = bytes.min(self.backups.capacity());
        let counted = self.backups.reserve(bytes, 0).await;
        [counted, self.fast_read(bytes).await]
    }

    /// Waits for the memory of a short range.
    pub async fn short_read(&self, bytes: usize) -> Reservation {
        self.reads.reserve(bytes, 0).await
    }

    /// Returns a reservation that allows passing a buffer to a connection without a copy. Returns
    /// `None` if connections already hold too many such buffers.
    pub fn lend(&self, bytes: usize) -> Option<Reservation> {
        if bytes > self.lent.capacity() {
            return None;
        }
        self.lent.try_reserve(bytes, 0)
    }

    /// Awaits `reservation`, without which a read cannot continue. After a long wait, the read
    /// counts as starved.
    pub async fn needed_for_read(
        &self,
        reservation: impl Future<Output = Reservation>,
    ) -> Reservation {
        let mut reservation = pin!(reservation);
        if let Ok(reservation) = timeout(STARVED_AFTER, &mut reservation).await {
            return reservation;
        }
        let _starved = self.starved.subscribe();
        reservation.await
    }

    /// Returns whether a read has waited for memory for longer than paused downloads need to give
    /// it back.
    pub fn has_starved_reads(&self) -> bool {
        self.starved.receiver_count() > 0
    }

    /// Returns whether reads wait, or have no memory to read far ahead.
    pub fn is_short_for_reads(&self) -> bool {
        self.reads.free() < 2 * self.for_short_ranges() || self.reads.waiting() > 0
    }

    fn for_short_ranges(&self) -> usize {
        self.reads.capacity() / 3
    }

    /// Waits for the initial memory of an upload's next buffer, which has at most `bytes`. The
    /// whole upload has `announced` bytes, if that is known.
    pub async fn upload(&self, bytes: usize, announced: Option<u64>) -> UploadReservation {
        if announced.is_some_and(|all| all <= SMALL_BYTES) {
            return UploadReservation {
                share: self.small.clone(),
                bytes,
                quarters: 0,
                reservation: None,
                fast_since: None,
            };
        }

        if announced.is_some_and(|all| all <= SHORT_UPLOAD_BYTES) {
            let reservation = self.uploads.reserve(bytes, 0).await;
            return self.upload_reservation(bytes, QUARTERS, reservation);
        }

        let leave = self.leave_if_fast();
        if bytes <= self.uploads.capacity() - leave
            && let Some(reservation) = self
                .while_others_advance(self.uploads.reserve(bytes, leave))
                .await
        {
            return self.fast_upload_reservation(bytes, reservation);
        }
        let leave = self::leave(&self.uploads, 0);
        let first = quarter(&self.uploads, bytes);
        let reservation = self.uploads.reserve(first, leave).await;
        self.upload_reservation(bytes, 1, reservation)
    }

    /// Waits briefly for a reservation of the memory for fast uploads, and longer as long as other
    /// uploads keep getting that memory.
    pub async fn while_others_advance<T>(&self, reservation: impl Future<Output = T>) -> Option<T> {
        let mut reservation = pin!(reservation);
        for _ in 0..FAST_UPLOAD_WAITS {
            let before = self.fast_buffers.load(Ordering::Relaxed);
            match timeout(FAST_UPLOAD_WITHIN, &mut reservation).await {
                Ok(reservation) => return Some(reservation),
                Err(_) if self.fast_buffers.load(Ordering::Relaxed) == before => break,
                Err(_) => {}
            }
        }
        None
    }

    /// Records that an upload buffer has got memory for fast uploads.
    pub fn count_fast_buffer(&self) {
        self.fast_buffers.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the memory of an upload's next buffer, if enough memory for fast uploads is free.
    pub fn upload_now(&self, bytes: usize) -> Option<UploadReservation> {
        let leave = self.leave_if_fast();
        if bytes > self.uploads.capacity() - leave {
            return None;
        }
        let reservation = self.uploads.try_reserve(bytes, leave)?;
        Some(self.fast_upload_reservation(bytes, reservation))
    }

    /// Returns how many bytes fast uploads leave for slow ones.
    fn leave_if_fast(&self) -> usize {
        self.uploads.capacity() / 3 * 2
    }

    fn upload_reservation(
        &self,
        bytes: usize,
        quarters: usize,
        reservation: Reservation,
    ) -> UploadReservation {
        UploadReservation {
            share: self.uploads.clone(),
            bytes,
            quarters,
            reservation: Some(reservation),
            fast_since: None,
        }
    }

    fn fast_upload_reservation(&self, bytes: usize, reservation: Reservation) -> UploadReservation {
        self.count_fast_buffer();
        UploadReservation {
            fast_since: Some(Instant::now()),
            ..self.upload_reservation(bytes, QUARTERS, reservation)
        }
    }
}

/// Returns the bytes to reserve for a quarter of an upload buffer.
fn quarter(share: &ByteBudget, bytes: usize) -> usize {
    bytes.div_ceil(QUARTERS).min(share.capacity() / 8)
}

/// Returns how many bytes must stay free when an upload with `quarters` reserves the next one.
fn leave(share: &ByteBudget, quarters: usize) -> usize {
    share.capacity() / 8 * (QUARTERS - quarters)
}

/// The memory reservation of an upload buffer, which holds a chunk, or a stripe with its parity.
#[derive(Debug)]
pub(crate) struct UploadReservation {
    share: ByteBudget,
    /// Maximum size of the buffer.
    pub bytes: usize,
    /// Number of reserved quarters.
    quarters: usize,
    /// `None` for a small upload, which reserves memory when its buffer is complete.
    reservation: Option<Reservation>,
    /// The time at which the whole buffer was reserved. `None` unless the upload is fast.
    fast_since: Option<Instant>,
}

impl UploadReservation {
    /// Waits until the reservation covers the first `bytes` of the buffer. The wait always ends,
    /// because at least one upload can continue.
    pub async fn cover(&mut self, bytes: usize) {
        let Some(reservation) = &mut self.reservation else {
            return;
        };
        let is_slow = |since: &mut Instant| since.elapsed() > SLOW_UPLOAD_AFTER;
        if self.fast_since.take_if(is_slow).is_some() {
            let quarter_bytes = self.bytes.div_ceil(QUARTERS).max(1);
            self.quarters = bytes.div_ceil(quarter_bytes).max(1);
            reservation.shrink_to(quarter(&self.share, self.bytes) * self.quarters);
        }
        while self.quarters < QUARTERS && bytes > self.bytes.div_ceil(QUARTERS) * self.quarters {
            let next = quarter(&self.share, self.bytes);
            let leave = leave(&self.share, self.quarters);
            reservation.join(self.share.reserve(next, leave).await);
            self.quarters += 1;
        }
    }

    /// Returns a reservation of `bytes` for the complete buffer. A small upload waits for its
    /// memory here.
    pub async fn keep(self, bytes: usize) -> Reservation {
        match self.reservation {
            Some(mut reservation) => {
                reservation.shrink_to(bytes);
                reservation
            }
            None => self.share.reserve(bytes, 0).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    const CHUNK: usize = 4 << 20;

    #[tokio::test(start_paused = true)]
    async fn uploads_that_wait_for_the_disks_stay_in_the_fast_third() {
        let memory = Memory::new(256 << 20);
        let disk = tokio::sync::Mutex::new(());
        let uploads = (0..16).map(|_| async {
            for _ in 0..5 {
                let _reservation = memory.upload(CHUNK, None).await;
                assert!((256 << 20) - memory.free() <= 48 << 20);
                let _turn = disk.lock().await;
                // waits: the clock is paused; the disk writes 40 MiB/s.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        futures_util::future::join_all(uploads).await;
    }

    /// Many uploads begin at once, with too little memory for all. Each receives its bytes step by
    /// step.
    #[tokio::test(start_paused = true)]
    async fn one_upload_can_always_go_on() {
        for bytes in [CHUNK, 16 << 20] {
            let memory = Memory::new(64 << 20);
            let done = AtomicUsize::new(0);
            let uploads = (0..200).map(|_| async {
                let mut reservation = memory.upload(bytes, None).await;
                for arrived in (0..=bytes).step_by(128 << 10) {
                    reservation.cover(arrived).await;
                    // waits: the clock is paused; others receive bytes as well.
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                drop(reservation.keep(bytes).await);
                done.fetch_add(1, Ordering::Relaxed);
            });
            let all = timeout(
                Duration::from_secs(100_000),
                futures_util::future::join_all(uploads),
            );
            assert!(
                all.await.is_ok(),
                "{} of 200 have ended",
                done.load(Ordering::Relaxed)
            );
            assert_eq!(memory.free(), 64 << 20);
        }
    }

    /// Returns the peak memory of `uploads` concurrent uploads. Each receives ten chunks in four
    /// parts, with this pause before each part.
    async fn most_memory_of(uploads: usize, pause: Duration) -> usize {
        let memory = Memory::new(256 << 20);
        let (most, free) = (AtomicUsize::new(0), memory.free());
        let uploads = (0..uploads).map(|_| async {
            for _ in 0..10 {
                let mut reservation = memory.upload(CHUNK, None).await;
                for quarter in 1..=4 {
                    reservation.cover(quarter * CHUNK / 4).await;
                    most.fetch_max(free - memory.free(), Ordering::Relaxed);
                    // waits: the clock is paused; others receive bytes as well.
                    tokio::time::sleep(pause).await;
                }
            }
        });
        futures_util::future::join_all(uploads).await;
        assert_eq!(memory.free(), free);
        most.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_uploads_take_much_memory() {
        let fast = most_memory_of(32, Duration::from_millis(10)).await;
        assert_eq!(fast, 48 << 20);
        let slow = most_memory_of(64, Duration::from_secs(1)).await;
        assert!(slow >= 72 << 20, "{slow} bytes");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_uploads_do_not_stop_fast_ones() {
        let memory = Memory::new(256 << 20);
        let mut slow = Vec::new();
        while let Some(reservation) = memory.upload_now(CHUNK) {
            slow.push(reservation);
        }
        assert_eq!(slow.len(), 12);
        // waits: the clock is paused; little arrives in this time.
        tokio::time::sleep(Duration::from_secs(2)).await;
        for reservation in &mut slow {
            reservation.cover(100_000).await;
        }
        assert!(memory.upload_now(CHUNK).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_leave_room_for_short_requests() {
        let memory = Memory::new(64 << 20);
        let mut held = Vec::new();
        while let Some(reservation) = memory.fast_read_now(RANGE_BYTES as usize) {
            held.push(reservation);
        }
        assert!(!held.is_empty());
        let mut uploads = Vec::new();
        let wait = Duration::from_secs(1);
        while let Ok(reservation) = timeout(wait, memory.upload(CHUNK, None)).await {
            uploads.push(reservation);
        }
        assert!(!uploads.is_empty());
        // All uploads that can reserve their last quarter.
        for reservation in &mut uploads {
            timeout(Duration::ZERO, reservation.cover(CHUNK)).await.ok();
        }
        // Small uploads that wait for their bodies.
        for _ in 0..1000 {
            uploads.push(memory.upload(60_000, Some(60_000)).await);
        }
        let at_once = async {
            drop(memory.small_read(6).await);
            drop(memory.upload(6, Some(6)).await.keep(6).await);
            drop(memory.upload(100_000, Some(100_000)).await);
            memory.short_read(SHORT_RANGE_BYTES as usize).await
        };

        assert!(timeout(Duration::ZERO, at_once).await.is_ok());
    }
}
