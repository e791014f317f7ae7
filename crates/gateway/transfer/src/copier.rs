//! The parts of a mirror with which a replication rule copies the current objects of a bucket.

pub use crate::job::Job;
pub use crate::listing::UNNAMED;
pub use crate::mirror::batch::{Batch, Outcome};
pub use crate::mirror::failures::{Known, MAX_KEYS};
pub use crate::mirror::keys::{Advice, Copier, Done, Task};
pub use crate::mirror::paths::{HIDDEN, groups};
pub use crate::plan::Version;
