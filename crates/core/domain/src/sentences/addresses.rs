//! Finds the addresses of disks and servers in a text that was stored, or sent by release 0.9.0.

use crate::member::DiskNames;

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
