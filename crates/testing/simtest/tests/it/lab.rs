//! Demos in the lab: their responses, their recordings, and the rules that injected bugs break.

mod demos;
mod recorder;
mod recordings;
mod rules;
