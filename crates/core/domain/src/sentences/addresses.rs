//! Finds the addresses of disks and servers in a text that was stored, or sent by release 0.9.0.

use std::fmt::Display;

use crate::member::DiskNames;
use crate::view::NodeView;

/// Returns why a data node could not read a file from `source`. The response to a fetch has only
/// this text, and only the leader knows the paths of all disks. So the text has the address of a
/// disk, which a leader of either release replaces by its name.
pub fn source_failure_sentence(source: &NodeView, error: &dyn Display) -> String {
    if source.server().is_some() {
        format!("{}: {error}", source.addr)
    } else {
        format!("node {}: {error}", source.id)
    }
}

/// Replaces each address of a disk or a server by its name. The addresses of the separate roles
/// stay as they are.
pub fn name_disks(text: &str, names: &DiskNames) -> String {
    let words = text.split(' ').map(|word| {
        let address = word.trim_matches(['(', ')', ',', ':', ';', '.']);
        word.replacen(address, &names.name_of(address), 1)
    });
    Vec::from_iter(words).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DiskId;

    #[test]
    fn leader_names_the_source_of_a_failed_repair() {
        let disk = DiskId::new("a", 2);
        let source = NodeView::unregistered(&disk.address());
        let names = DiskNames::from_iter([(disk, "a:/mnt/d2".into())]);
        let sent = source_failure_sentence(&source, &"a timeout");
        assert_eq!(name_disks(&sent, &names), "a:/mnt/d2: a timeout");
    }

    #[test]
    fn addresses_become_names() {
        let names = DiskNames::from_iter([(DiskId::new("a", 1), "a:/mnt/d1".into())]);
        assert_eq!(
            name_disks(
                "1.a.kvfs:9002: slow (2.a.kvfs:9002),  like dn1:8080 and b.kvfs:9002.",
                &names
            ),
            "a:/mnt/d1: slow (a:disk2),  like dn1:8080 and b."
        );
    }
}
