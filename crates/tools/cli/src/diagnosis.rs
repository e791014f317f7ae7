//! Commands that find the cause of a problem: `kvfs trace`, `why`, `doctor` and `metrics`.

pub(crate) mod doctor;
pub(crate) mod metrics;
pub(crate) mod trace;
