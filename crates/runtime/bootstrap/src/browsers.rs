//! What a browser needs to show an object safely and correctly, or to show why it cannot.

pub mod link_type;
pub mod navigation;
pub mod sandbox;
