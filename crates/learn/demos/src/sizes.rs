//! Describes the sizes of chunks in the output of a demo.

use client::native::PutChunk;

/// Describes the sizes of chunks in their order, such as `4 x 65536, 1 x 1`.
pub fn describe_sizes(chunks: &[PutChunk]) -> String {
    if chunks.is_empty() {
        return "none".into();
    }
    let runs = chunks.chunk_by(|chunk, next| chunk.size == next.size);
    let runs = runs.map(|run| format!("{} x {}", run.len(), run[0].size));
    runs.collect::<Vec<_>>().join(", ")
}
