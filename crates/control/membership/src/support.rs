//! Counts the servers that have the same value of a setting as this server.
//!
//! Servers that are started from a MinIO command line set the root key and the OpenID settings of
//! the whole store. A mistake on one server must not lock out the clients of all servers. So each
//! server gossips a keyed hash of its values, and applies the values only when enough servers have
//! the same hash.

use std::collections::{BTreeMap, BTreeSet};

use domain::member::server_of;

use crate::Report;

/// The support for this server's value of a setting.
#[derive(Clone, Debug)]
pub struct Support {
    /// The hashes of all responding servers that have the setting.
    hashes: Vec<String>,
    /// The number of those hashes that equal this server's hash.
    supporters: usize,
    /// The number of servers, including those that are down.
    servers: usize,
}

impl Support {
    /// Counts the support for the hash `own`. `reports` are those of this server and of all servers
    /// that respond, `hash_of` selects the setting, and `disks` are the registered addresses.
    pub fn count<'a>(
        own: Option<&str>,
        reports: &BTreeMap<String, Report>,
        hash_of: fn(&Report) -> Option<String>,
        disks: impl Iterator<Item = &'a str>,
    ) -> Self {
        let mut servers = BTreeSet::from_iter(reports.keys().cloned());
        servers.extend(disks.filter_map(server_of).map(String::from));
        let hashes = Vec::from_iter(reports.values().filter_map(hash_of));
        let supporters = hashes.iter().filter(|hash| Some(hash.as_str()) == own);
        Self {
            supporters: supporters.count(),
            servers: servers.len(),
            hashes,
        }
    }

    /// Returns whether more than half of all servers have the value. A server that is down counts
    /// against it.
    pub fn is_majority(&self) -> bool {
        2 * self.supporters > self.servers
    }

    /// Returns whether no other value has more support among the servers that respond.
    pub fn is_plurality(&self) -> bool {
        let count = |hash: &String| self.hashes.iter().filter(|other| *other == hash).count();
        self.hashes
            .iter()
            .all(|hash| count(hash) <= self.supporters)
    }

    /// Returns whether a server responds with another value.
    pub fn is_contested(&self) -> bool {
        self.supporters < self.hashes.len()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use domain::DiskId;

    use super::*;

    /// Counts the support for `x`. Each letter is the root key of a registered server. `-` stands
    /// for a server that is down, and `0` for a server without the setting.
    pub(crate) fn support(keys: &str) -> Support {
        let mut reports = BTreeMap::new();
        let mut disks = Vec::new();
        for (name, key) in keys.chars().enumerate() {
            let name = format!("s{name}");
            disks.extend([1, 2].map(|slot| DiskId::new(&name, slot).address()));
            let report = Report {
                root_key: (key != '0').then(|| key.into()),
                ..Report::default()
            };
            reports.extend((key != '-').then_some((name, report)));
        }
        let disks = disks.iter().map(String::as_str);
        Support::count(Some("x"), &reports, |report| report.root_key.clone(), disks)
    }

    #[test]
    fn a_server_that_is_down_counts_against_a_majority() {
        #[rustfmt::skip]
        let table = [
            // case                    keys    majority  plurality  contested
            ("all agree",              "xxx",  true,     true,      false),
            ("one is mistyped",        "xxy",  true,     true,      true),
            ("this one is mistyped",   "xyy",  false,    false,     true),
            ("a tie",                  "xxyy", false,    true,      true),
            ("half are down",          "xx--", false,    true,      false),
            ("half lack the setting",  "xx00", false,    true,      false),
        ];
        for (case, keys, majority, plurality, contested) in table {
            let support = support(keys);
            assert_eq!(support.is_majority(), majority, "{case}");
            assert_eq!(support.is_plurality(), plurality, "{case}");
            assert_eq!(support.is_contested(), contested, "{case}");
        }
    }
}
