//! MD5 and SHA-256 of several messages at once, on one core.
//!
//! Each step of these hashes needs the result of the step before, so one message leaves most of a
//! core idle. There are two ways to use the rest:
//!
//! - A vector register of 256 bits has eight *lanes* of 32 bits, and each lane can work on another
//!   message. Eight messages then take little longer than one.
//! - One loop can *interleave* the steps of several messages, also of different hashes. The
//!   processor runs a step of one message while the others wait for their results.
//!
//! A [`Kernel`] is a loop for a certain number of messages, and uses one or both ways. Which kernel
//! is best differs between processors, so [`Speeds`] measures them.
//!
//! | Module | Contents |
//! |---|---|
//! | `hasher` | splits messages into blocks, pads them, and fills the lanes of a kernel |
//! | `kernel` | lists the kernels of this processor, and has the steps of both hashes |
//! | `speeds` | chooses the kernel for the messages that wait |
//!
//! The results are standard MD5 and SHA-256 digests. Two of the kernels call a library for one
//! message, so every processor has a kernel for each algorithm.
//!
//! Sources: Gueron & Krasnov, "Simultaneous hashing of multiple messages", 2012. Gopal et al.,
//! "Fast cryptographic computation on Intel architecture processors via function stitching", 2010.

mod hasher;
mod kernel;
mod speeds;

pub use self::hasher::{Hasher, Message};
pub use self::kernel::Kernel;
pub use self::speeds::{Mixing, Speeds};

/// Maximum number of messages that a kernel hashes with each algorithm.
pub const LANES: usize = 8;

/// A hash function. Arrays with an element for each algorithm have the order of [`Self::ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum Algorithm {
    Md5,
    Sha256,
}

impl Algorithm {
    /// Both algorithms.
    pub const ALL: [Self; 2] = [Self::Md5, Self::Sha256];
}
