//! `kvfs migrate`, for the stores of 0.1. The end-to-end tests `formats::migrate` hold it.

pub mod migrate;
