//! Erasure coding, content-defined chunks and failure domains.

mod chunking;
mod placement;
mod releases;
mod stripes;
