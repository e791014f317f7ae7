//! Explains rights and refusals to people. The console and the commands only show the results.

pub mod summary;
pub mod why;
