//! Demos in the lab: their answers, their recordings, and the rules that planted bugs break.

mod stories;
