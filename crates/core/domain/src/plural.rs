//! Writes a number with the right form of its noun, so that no message says "1 objects".

use std::fmt::Display;

/// Returns a text such as `1 object` or `2 objects`, for a noun whose plural ends with `s`.
pub fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// Returns a text such as `1 copy is` or `2 copies are`, from both forms of the words.
pub fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    let words = if count == "1" { singular } else { plural };
    format!("{count} {words}")
}
