//! The entries of `silent_nodes` in the report of an inventory check.

use std::fmt::Display;

/// Returns the entry of `silent_nodes` for a node whose inventory check has failed. It begins with
/// the address, because release 0.9.0 searches for that.
pub fn silent_node_sentence(address: &str, error: &dyn Display) -> String {
    format!("{address}: {error}")
}

/// Returns whether an entry of `silent_nodes` is about the node with this address.
pub fn is_about_node(sentence: &str, address: &str) -> bool {
    let rest = sentence.strip_prefix(address);
    rest.is_some_and(|rest| rest.starts_with(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_node_is_found_by_its_whole_address() {
        let sentence = silent_node_sentence("dn1:8080", &"a timeout");
        assert_eq!(sentence, "dn1:8080: a timeout");
        assert!(is_about_node(&sentence, "dn1:8080"));
        assert!(!is_about_node(&sentence, "dn1:80"));
    }
}
