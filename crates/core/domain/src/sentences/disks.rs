//! Sentences that contain the address of a disk or a server.

use std::fmt::Display;

use crate::member::{Address, DiskNames};

/// Replaces each address of a disk or a server in `text` by its name.
///
/// Use this only for text that is stored, such as the detail of an event, or that a process of
/// release 0.9.0 has sent. All other code names the disk when it writes the sentence.
pub fn name_disks(text: &str, names: &DiskNames) -> String {
    let words = text.split(' ').map(|word| {
        let address = word.trim_matches(['(', ')', ',', ':', ';', '.']);
        match Address::decode(address) {
            Address::Role(_) => word.to_string(),
            member => word.replacen(address, &names.name(&member), 1),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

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
    use crate::DiskId;

    #[test]
    fn stored_addresses_become_names() {
        let names = DiskNames::from_iter([(DiskId::new("a", 1), "a:/mnt/d1".to_string())]);
        #[rustfmt::skip]
        let cases = [
            ("data node 1.a.kvfs:9002 was used", "data node a:/mnt/d1 was used"),
            ("(2.a.kvfs:9002): b.kvfs:9002.",    "(a:disk2): b."),
            ("cannot connect to dn1:8080: no",   "cannot connect to dn1:8080: no"),
        ];
        for (stored, shown) in cases {
            assert_eq!(name_disks(stored, &names), shown);
        }
    }

    #[test]
    fn silent_node_is_found_by_its_whole_address() {
        let sentence = silent_node_sentence("dn1:8080", &"a timeout");
        assert_eq!(sentence, "dn1:8080: a timeout");
        assert!(is_about_node(&sentence, "dn1:8080"));
        assert!(!is_about_node(&sentence, "dn1:80"));
    }
}
