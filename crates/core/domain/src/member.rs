//! The identities of servers and disks, and their encoding as addresses.
//!
//! A disk belongs to a server, and its *slot* is its number within that server. Rows and messages
//! have one field for the address of a data node or a coordinator, which holds all three kinds of
//! [`Address`]:
//!
//! | Kind | Encoding | Name for operators |
//! |---|---|---|
//! | a disk of a server | `2.a.kvfs:9002` | `a:/mnt/d2`, or `a:disk2` if the path is unknown |
//! | the coordinator of a server | `a.kvfs:9002` | `a` |
//! | a separate role, such as `kvfs dn` | `dn1:8080` | `dn1:8080` |
//!
//! The first two are never looked up in DNS, and their port is only a part of the encoding. The
//! encoding cannot change, because placement hashes it and certificates contain it. Only this
//! module knows it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::ParseError;

/// The end of the address of each server and each disk.
const SUFFIX: &str = ".kvfs:9002";

/// The address that the certificates of all servers contain. A client that does not know which
/// server it calls expects this one.
pub const ANY_SERVER: &str = "any.server.kvfs:9002";

/// A disk of a server. It is serialized as its address, and displayed as `a:disk2`, which all
/// commands accept. [`DiskNames`] has the name with the path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct DiskId {
    /// The name of the server.
    pub server: String,
    /// The number of the disk within its server. It does not depend on the mount point.
    pub slot: u32,
}

impl DiskId {
    /// Returns the disk in `slot` of `server`.
    pub fn new(server: &str, slot: u32) -> Self {
        Self {
            server: server.into(),
            slot,
        }
    }

    /// Decodes an address. Returns `None` for a coordinator and for a separate role.
    pub fn from_address(address: &str) -> Option<Self> {
        let (server, slot) = decode(address)?;
        Some(Self::new(server, slot?))
    }

    /// Returns whether [`Self::from_address`] accepts `address`, without an allocation.
    pub fn is_address(address: &str) -> bool {
        matches!(decode(address), Some((_, Some(_))))
    }

    /// Returns the address under which the disk is registered and called.
    pub fn address(&self) -> String {
        format!("{}.{}{SUFFIX}", self.slot, self.server)
    }

    /// Returns the name of this disk if it is mounted at `path`, as in `a:/mnt/d2`.
    pub fn name_at(&self, path: &str) -> String {
        format!("{}:{path}", self.server)
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:disk{}", self.server, self.slot)
    }
}

impl From<DiskId> for String {
    fn from(disk: DiskId) -> Self {
        disk.address()
    }
}

impl TryFrom<String> for DiskId {
    type Error = ParseError;

    fn try_from(address: String) -> Result<Self, ParseError> {
        Self::from_address(&address)
            .ok_or_else(|| ParseError::new(&address, "the address of a server's disk"))
    }
}

/// A data node or a coordinator. It is serialized as its encoding, so it can replace a `String`
/// in a row or a message. It is displayed as `a:disk2`, `a` or `dn1:8080`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", from = "String")]
pub enum Address {
    /// A disk of a server.
    Disk(DiskId),
    /// The coordinator of the server with this name.
    Server(String),
    /// The host and port of a process that runs one role, such as `kvfs dn` or `kvfs coord`.
    Role(String),
}

impl Address {
    /// Decodes an address. [`Self::encode`] returns the same text for any input.
    pub fn decode(address: &str) -> Self {
        match decode(address) {
            Some((server, Some(slot))) => Self::Disk(DiskId::new(server, slot)),
            Some((server, None)) => Self::Server(server.into()),
            None => Self::Role(address.into()),
        }
    }

    /// Returns the text that rows and messages contain.
    pub fn encode(&self) -> String {
        match self {
            Self::Disk(disk) => disk.address(),
            Self::Server(name) => server_address(name),
            Self::Role(address) => address.clone(),
        }
    }

    /// Returns the name of the server. `None` for a separate role.
    pub fn server(&self) -> Option<&str> {
        match self {
            Self::Disk(DiskId { server, .. }) | Self::Server(server) => Some(server),
            Self::Role(_) => None,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(disk) => disk.fmt(f),
            Self::Server(name) | Self::Role(name) => f.write_str(name),
        }
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.encode()
    }
}

impl From<String> for Address {
    fn from(address: String) -> Self {
        Self::decode(&address)
    }
}

/// The names by which operators know disks, such as `a:/mnt/d2`. Only a disk's server knows the
/// path, so a disk is called `a:disk2` until that server has been heard from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskNames(BTreeMap<DiskId, String>);

impl DiskNames {
    /// Returns the name of a disk.
    pub fn disk(&self, disk: &DiskId) -> String {
        let known = self.0.get(disk).cloned();
        known.unwrap_or_else(|| disk.to_string())
    }

    /// Returns whether the path of a disk is known.
    pub fn knows(&self, disk: &DiskId) -> bool {
        self.0.contains_key(disk)
    }

    /// Adds the name of a disk, unless it has one.
    pub fn add(&mut self, disk: DiskId, name: String) {
        self.0.entry(disk).or_insert(name);
    }

    /// Returns the name of a disk or a server, or the host and port of a separate role.
    pub fn name(&self, address: &Address) -> String {
        match address {
            Address::Disk(disk) => self.disk(disk),
            Address::Server(_) | Address::Role(_) => address.to_string(),
        }
    }

    /// Does the same as [`Self::name`] for the address field of a row or a message.
    pub fn name_of(&self, address: &str) -> String {
        self.name(&Address::decode(address))
    }
}

impl FromIterator<(DiskId, String)> for DiskNames {
    fn from_iter<I: IntoIterator<Item = (DiskId, String)>>(names: I) -> Self {
        Self(names.into_iter().collect())
    }
}

/// Returns whether `name` can be that of a server: one label of DNS, in lower case.
pub fn is_server_name(name: &str) -> bool {
    let is_allowed = |ch: char| ch.is_ascii_lowercase() || ch.is_ascii_digit() || ch == '-';
    (1..=63).contains(&name.len()) && name.chars().all(is_allowed) && name.trim_matches('-') == name
}

/// Returns the address of a server's coordinator.
pub fn server_address(name: &str) -> String {
    format!("{name}{SUFFIX}")
}

/// Does the same as [`Address::server`] for an encoded address, without an allocation.
pub fn server_of(address: &str) -> Option<&str> {
    Some(decode(address)?.0)
}

/// Returns the server in an address, and the slot if it is that of a disk.
fn decode(address: &str) -> Option<(&str, Option<u32>)> {
    let host = address.strip_suffix(SUFFIX)?;
    let Some((slot, server)) = host.split_once('.') else {
        return Some((host, None));
    };

    // `parse` also accepts `+2` and `02`, which would give one disk several addresses.
    let is_canonical = slot == "0" || !slot.starts_with(['+', '0']);
    if !is_canonical || server.contains('.') {
        return None;
    }
    Some((server, Some(slot.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn addresses_keep_their_encoding() {
        let disk = |server, slot| Address::Disk(DiskId::new(server, slot));
        let role = |address: &str| Address::Role(address.into());
        #[rustfmt::skip]
        let cases = [
            // encoding          address                       displayed
            ("2.a.kvfs:9002",    disk("a", 2),                 "a:disk2"),
            ("10.7.kvfs:9002",   disk("7", 10),                "7:disk10"),
            ("0.a.kvfs:9002",    disk("a", 0),                 "a:disk0"),
            ("7.kvfs:9002",      Address::Server("7".into()),  "7"),
            ("dn1:8080",         role("dn1:8080"),             "dn1:8080"),
            ("2.a.kvfs:9003",    role("2.a.kvfs:9003"),        "2.a.kvfs:9003"),
            ("02.a.kvfs:9002",   role("02.a.kvfs:9002"),       "02.a.kvfs:9002"),
            ("+2.a.kvfs:9002",   role("+2.a.kvfs:9002"),       "+2.a.kvfs:9002"),
            ("2.a.b.kvfs:9002",  role("2.a.b.kvfs:9002"),      "2.a.b.kvfs:9002"),
            (ANY_SERVER,         role(ANY_SERVER),             ANY_SERVER),
        ];
        for (encoding, address, displayed) in cases {
            assert_eq!(Address::decode(encoding), address);
            assert_eq!(address.encode(), encoding);
            assert_eq!(address.to_string(), displayed);
            assert_eq!(server_of(encoding), address.server());
            assert_eq!(
                DiskId::is_address(encoding),
                matches!(address, Address::Disk(_))
            );
        }
    }

    #[test]
    fn typed_addresses_are_stored_as_their_text() {
        let disk = DiskId::new("a", 2);
        let stored = codec::encode(&"2.a.kvfs:9002");
        assert_eq!(codec::encode(&disk), stored);
        assert_eq!(codec::encode(&Address::Disk(disk.clone())), stored);
        assert_eq!(codec::decode::<DiskId>(&stored).unwrap(), disk);
        assert!(codec::decode::<DiskId>(&codec::encode(&"a.kvfs:9002")).is_err());
    }

    #[test]
    fn disk_is_named_by_its_slot_until_its_path_is_known() {
        let disk = DiskId::new("a", 1);
        let names = DiskNames::from_iter([(disk.clone(), disk.name_at("/mnt/d1"))]);
        assert_eq!(names.name_of("1.a.kvfs:9002"), "a:/mnt/d1");
        assert_eq!(names.name_of("2.a.kvfs:9002"), "a:disk2");
        assert_eq!(names.name_of("a.kvfs:9002"), "a");
        assert_eq!(names.name_of("dn1:8080"), "dn1:8080");
    }

    #[test]
    fn server_names_are_dns_labels() {
        assert!(is_server_name("kvfs-0"));
        for name in ["", "a.b", "A", "-a", "a b"] {
            assert!(!is_server_name(name), "{name:?}");
        }
    }
}
