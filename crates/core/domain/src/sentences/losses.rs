//! Reads the cause of a lost disk, which its event stores as a sentence.

use crate::registry::LossCause;

/// Returns the stored cause in words that are true whoever has given the disk up. An operator can
/// do that at once, and the stored sentence then wrongly says that the disk was silent for long.
pub fn neutral_loss_cause(stored: &str) -> &str {
    if stored == LossCause::Silent.to_string() {
        "it did not respond"
    } else {
        stored
    }
}
