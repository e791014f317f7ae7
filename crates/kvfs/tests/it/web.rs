//! The pages in a real browser, and the recordings that they play.

mod browser;
mod console;
mod page;
mod recordings;
