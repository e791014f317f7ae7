//! Demos in the lab, which runs them in the simulator: their responses, their recordings, and the
//! invariants that injected bugs break.

mod demos;
mod endings;
mod recorder;
mod recordings;
mod rules;
