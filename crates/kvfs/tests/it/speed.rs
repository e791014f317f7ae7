//! The resources of the store: memory, bytes read, space and code.

mod engine;
mod index_memory;
mod many_objects;
mod resources;
