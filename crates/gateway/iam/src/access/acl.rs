//! Access control lists: the permissions of users and groups for one bucket or object.

use std::collections::BTreeSet;

use api::headers::Named;
use http::HeaderMap;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::{Element, XmlWriter};
use serde::{Deserialize, Serialize};

use super::Caller;

/// Maximum number of grants in an ACL.
const MAX_GRANTS: usize = 100;

/// The canned ACLs, which are the valid values of `x-amz-acl`.
const CANNED: [&str; 8] = [
    "private",
    "public-read",
    "public-read-write",
    "authenticated-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
    "aws-exec-read",
    "log-delivery-write",
];

const EVERYBODY: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const SIGNED_IN: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";
/// The group of AWS's logging service. A grant to it is accepted and dropped.
const LOG_DELIVERY: &str = "http://acs.amazonaws.com/groups/s3/LogDelivery";
const XSI: &str = " xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\"";

/// The receiver of a permission.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grantee {
    /// A user.
    User(String),
    /// All clients, also those without a signature.
    Everybody,
    /// All users.
    SignedIn,
}

/// A permission in an ACL. For objects, [`Permission::Write`] has no meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of S3")]
pub enum Permission {
    FullControl,
    Read,
    Write,
    ReadAcp,
    WriteAcp,
}

impl Permission {
    /// All permissions, in the order of the headers in AWS's guide. Grants that are read from
    /// headers keep this order.
    const ALL: [Self; 5] = [
        Self::Read,
        Self::Write,
        Self::ReadAcp,
        Self::WriteAcp,
        Self::FullControl,
    ];

    /// Returns the name in documents.
    pub fn name(self) -> &'static str {
        match self {
            Self::FullControl => "FULL_CONTROL",
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::ReadAcp => "READ_ACP",
            Self::WriteAcp => "WRITE_ACP",
        }
    }

    fn header(self) -> &'static str {
        match self {
            Self::FullControl => "x-amz-grant-full-control",
            Self::Read => "x-amz-grant-read",
            Self::Write => "x-amz-grant-write",
            Self::ReadAcp => "x-amz-grant-read-acp",
            Self::WriteAcp => "x-amz-grant-write-acp",
        }
    }
}

/// An access control list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// The user who owns the bucket or object. Empty if it was written through the native API of
    /// kvfs, which knows no owners.
    pub owner: String,
    /// The permissions.
    pub grants: Vec<(Grantee, Permission)>,
}

impl Acl {
    /// Returns the ACL that gives all permissions to the owner, and none to others.
    pub fn private(owner: &str) -> Self {
        Self {
            owner: owner.to_string(),
            grants: vec![(Grantee::User(owner.to_string()), Permission::FullControl)],
        }
    }

    /// Returns the ACL that a name in `x-amz-acl` stands for.
    pub fn canned(name: &str, owner: &str, bucket_owner: &str) -> Option<Self> {
        let bucket_owner = Grantee::User(bucket_owner.to_string());
        let further = match name {
            // The last two grant something only to services of AWS, which kvfs lacks.
            "private" | "aws-exec-read" | "log-delivery-write" => vec![],
            "public-read" => vec![(Grantee::Everybody, Permission::Read)],
            "public-read-write" => vec![
                (Grantee::Everybody, Permission::Read),
                (Grantee::Everybody, Permission::Write),
            ],
            "authenticated-read" => vec![(Grantee::SignedIn, Permission::Read)],
            "bucket-owner-read" => vec![(bucket_owner, Permission::Read)],
            "bucket-owner-full-control" => vec![(bucket_owner, Permission::FullControl)],
            _ => return None,
        };
        let mut acl = Self::private(owner);
        for grant in further {
            if !acl.grants.contains(&grant) {
                acl.grants.push(grant);
            }
        }
        Some(acl)
    }

    /// Reads the ACL in the headers of a request. Returns `None` if there is none. `is_user` tells
    /// whether a user exists.
    pub fn in_headers(
        headers: &HeaderMap,
        owner: &str,
        bucket_owner: &str,
        is_user: &dyn Fn(&str) -> bool,
    ) -> Result<Option<Self>> {
        let text = |name: &str| {
            let value = headers.named(name).map(|value| value.to_str());
            value
                .transpose()
                .map_err(|_| S3Error::from(Code::InvalidArgument))
        };
        let mut grants = Vec::new();
        for permission in Permission::ALL {
            for grantee in text(permission.header())?.unwrap_or_default().split(',') {
                if !grantee.trim().is_empty() {
                    grants.push((grantee_in_header(grantee.trim(), is_user)?, permission));
                }
            }
        }
        let has_no_grants = grants.is_empty();
        let grants = kept(grants)?;
        match (text("x-amz-acl")?, has_no_grants) {
            (None, true) => Ok(None),
            (None, false) => Ok(Some(Self {
                owner: owner.to_string(),
                grants,
            })),
            (Some(_), false) => Err(S3Error::new(
                Code::InvalidRequest,
                "The request has both x-amz-acl and x-amz-grant headers.",
            )),
            (Some(name), true) => match Self::canned(name, owner, bucket_owner) {
                Some(acl) => Ok(Some(acl)),
                None => Err(S3Error::new(
                    Code::InvalidArgument,
                    format!("There is no canned ACL {name}."),
                )),
            },
        }
    }

    /// Returns each alternative set of headers with which a put would give an object this ACL. For
    /// a public canned ACL, only the `x-amz-acl` form is returned. Policies forbid such an ACL by
    /// that name, and the equivalent grant headers would evade them.
    pub fn spellings(&self, bucket_owner: &str) -> Vec<Vec<(&'static str, String)>> {
        // An object that was written through the native (non-S3) API has no owner, and belongs to
        // the owner of its bucket.
        if self.owner.is_empty() && !bucket_owner.is_empty() {
            return Self::private(bucket_owner).spellings(bucket_owner);
        }
        let has_name = |name: &str| {
            Self::canned(name, &self.owner, bucket_owner).is_some_and(|canned| {
                BTreeSet::from_iter(&canned.grants) == self.grants.iter().collect()
            })
        };
        let names = CANNED.into_iter().filter(|name| has_name(name));
        let named = names.map(|name| vec![("x-amz-acl", name.to_string())]);
        let without = has_name("private").then(Vec::new);
        let mut spellings: Vec<_> = without.into_iter().chain(named).collect();
        if self.is_public() && !spellings.is_empty() {
            return spellings;
        }

        let header = |permission: Permission, quote: &str| {
            let grants = self.grants.iter().filter(|grant| grant.1 == permission);
            let grantees = grants.map(|(grantee, _)| match grantee {
                Grantee::User(name) => format!("id={quote}{name}{quote}"),
                Grantee::Everybody => format!("uri={quote}{EVERYBODY}{quote}"),
                Grantee::SignedIn => format!("uri={quote}{SIGNED_IN}{quote}"),
            });
            let value = grantees.collect::<Vec<_>>().join(",");
            (!value.is_empty()).then_some((permission.header(), value))
        };
        for quote in ["", "\""] {
            let headers = Permission::ALL.into_iter();
            spellings.push(
                headers
                    .filter_map(|permission| header(permission, quote))
                    .collect(),
            );
        }
        spellings
    }

    /// Parses the XML document of an ACL. If the document names an owner, that must be `owner`.
    pub fn parse(document: &[u8], owner: &str, is_user: &dyn Fn(&str) -> bool) -> Result<Self> {
        let malformed = |_| S3Error::from(Code::MalformedACLError);
        let root = Element::parse(document, "AccessControlPolicy").map_err(malformed)?;
        let named = root
            .child("Owner")?
            .map(|owner| owner.text_of("ID"))
            .transpose()?;
        if named.flatten().is_some_and(|named| named.trim() != owner) {
            return Err(S3Error::new(
                Code::AccessDenied,
                "The owner cannot be changed.",
            ));
        }
        let Some(list) = root.child("AccessControlList")? else {
            return Err(Code::MalformedACLError.into());
        };
        let read = |grant: &Element<'_>| {
            let grantee = grant.child("Grantee")?.ok_or(Code::MalformedACLError)?;
            let name = grant.required("Permission").map_err(malformed)?;
            let permission = Permission::ALL
                .into_iter()
                .find(|permission| permission.name() == name);
            Ok((
                grantee_in_document(grantee, is_user)?,
                permission.ok_or(Code::MalformedACLError)?,
            ))
        };
        let grants = kept(list.all("Grant").map(read).collect::<Result<_>>()?)?;
        Ok(Self {
            owner: owner.to_string(),
            grants,
        })
    }

    /// Writes the ACL as XML, without the root element. Groups come before users, because some
    /// clients expect that order.
    pub fn write(&self, xml: &mut XmlWriter) {
        write_user(xml, "Owner", &self.owner);
        let is_user = |grant: &&(Grantee, Permission)| matches!(grant.0, Grantee::User(_));
        let groups = self.grants.iter().filter(|grant| !is_user(grant));
        let users = self.grants.iter().filter(is_user);
        xml.element("AccessControlList", |xml| {
            for (grantee, permission) in groups.chain(users) {
                xml.element("Grant", |xml| {
                    write_grantee(xml, grantee);
                    xml.text("Permission", permission.name());
                });
            }
        });
    }

    /// Returns whether the list gives a permission to the caller. Without `public`, only grants to
    /// single users count.
    pub fn grants(&self, caller: &Caller, permission: Permission, public: bool) -> bool {
        self.grants.iter().any(|(grantee, granted)| {
            let covers = *granted == permission || *granted == Permission::FullControl;
            let is_meant = match grantee {
                Grantee::User(name) => caller.account() == Some(name),
                Grantee::Everybody => public,
                Grantee::SignedIn => public && *caller != Caller::Anonymous,
            };
            covers && is_meant
        })
    }

    /// Returns whether the list gives a permission to the public, or to a user outside `users`.
    pub fn gives_to_others(&self, users: &[&str]) -> bool {
        self.grants.iter().any(|(grantee, _)| match grantee {
            Grantee::User(name) => !users.contains(&name.as_str()),
            Grantee::Everybody | Grantee::SignedIn => true,
        })
    }

    /// Returns whether this user is the owner, or is named in a grant.
    pub fn names(&self, user: &str) -> bool {
        let is_user = |grantee: &Grantee| matches!(grantee, Grantee::User(name) if name == user);
        self.owner == user || self.grants.iter().any(|(grantee, _)| is_user(grantee))
    }

    /// Returns whether the list gives a permission to a group.
    pub fn is_public(&self) -> bool {
        let mut grantees = self.grants.iter().map(|(grantee, _)| grantee);
        grantees.any(|grantee| !matches!(grantee, Grantee::User(_)))
    }
}

/// Returns the grants of a request without those to groups that kvfs lacks, whose grantee is
/// `None`. Fails if there are too many.
fn kept(grants: Vec<(Option<Grantee>, Permission)>) -> Result<Vec<(Grantee, Permission)>> {
    if grants.len() > MAX_GRANTS {
        let message = format!("An ACL has at most {MAX_GRANTS} grants.");
        return Err(S3Error::new(Code::MalformedACLError, message));
    }
    let known = |(grantee, permission): (Option<_>, _)| Some((grantee?, permission));
    Ok(grants.into_iter().filter_map(known).collect())
}

/// Writes a user element. A user has only one name, which serves as both id and display name.
pub fn write_user(xml: &mut XmlWriter, element: &str, name: &str) {
    xml.element(element, |xml| {
        xml.text("ID", name);
        xml.text("DisplayName", name);
    });
}

fn write_grantee(xml: &mut XmlWriter, grantee: &Grantee) {
    let kind = match grantee {
        Grantee::User(_) => "CanonicalUser",
        Grantee::Everybody | Grantee::SignedIn => "Group",
    };
    let attributes = format!("{XSI} xsi:type=\"{kind}\"");
    xml.element_with("Grantee", &attributes, |xml| {
        // AWS has only the attribute, but MinIO's SDK for Java requires this element. It must come
        // first, because s3cmd takes the last element besides `DisplayName` for the grantee.
        xml.text("Type", kind);
        match grantee {
            Grantee::User(name) => {
                xml.text("ID", name);
                xml.text("DisplayName", name);
            }
            Grantee::Everybody => xml.text("URI", EVERYBODY),
            Grantee::SignedIn => xml.text("URI", SIGNED_IN),
        }
    });
}

/// Parses `id="alice"`, `uri="http://…"` or `emailAddress="…"`.
fn grantee_in_header(text: &str, is_user: &dyn Fn(&str) -> bool) -> Result<Option<Grantee>> {
    let (kind, value) = text.split_once('=').unwrap_or(("", text));
    let value = value.trim().trim_matches('"');
    match kind.trim() {
        "id" => user(value, is_user).map(Some),
        "uri" => group(value),
        "emailAddress" => user_with_email(value, is_user).map(Some),
        _ => Err(S3Error::new(
            Code::InvalidArgument,
            format!("Invalid grantee {text}; expected id=, uri= or emailAddress=."),
        )),
    }
}

fn grantee_in_document(
    grantee: &Element<'_>,
    is_user: &dyn Fn(&str) -> bool,
) -> Result<Option<Grantee>> {
    let kinds = ["CanonicalUser", "Group", "AmazonCustomerByEmail"];
    if let Some(kind) = grantee.kind.as_deref().filter(|kind| !kinds.contains(kind)) {
        let message = format!(
            "A grantee has the type {kind}; expected {}.",
            kinds.join(", ")
        );
        Err(S3Error::new(Code::MalformedACLError, message))
    } else if let Some(name) = grantee.text_of("ID")? {
        user(name.trim(), is_user).map(Some)
    } else if let Some(uri) = grantee.text_of("URI")? {
        group(uri)
    } else if let Some(email) = grantee.text_of("EmailAddress")? {
        user_with_email(email, is_user).map(Some)
    } else {
        Err(Code::MalformedACLError.into())
    }
}

fn user(name: &str, is_user: &dyn Fn(&str) -> bool) -> Result<Grantee> {
    if is_user(name) {
        Ok(Grantee::User(name.to_string()))
    } else {
        Err(S3Error::new(
            Code::InvalidArgument,
            format!("There is no user {name}."),
        ))
    }
}

/// Looks up a grantee by e-mail address. kvfs stores no addresses, but a user's name may be one.
fn user_with_email(email: &str, is_user: &dyn Fn(&str) -> bool) -> Result<Grantee> {
    user(email, is_user).map_err(|_| Code::UnresolvableGrantByEmailAddress.into())
}

fn group(uri: &str) -> Result<Option<Grantee>> {
    match uri {
        EVERYBODY => Ok(Some(Grantee::Everybody)),
        SIGNED_IN => Ok(Some(Grantee::SignedIn)),
        LOG_DELIVERY => Ok(None),
        _ => Err(S3Error::new(
            Code::InvalidArgument,
            format!("There is no group {uri}."),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pairs =
            (pairs.iter()).map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        pairs.collect()
    }

    fn is_user(name: &str) -> bool {
        matches!(name, "alice" | "bob")
    }

    #[test]
    fn type_of_a_grantee_comes_before_its_name() {
        let acl = Acl::canned("public-read", "alice", "alice").unwrap();
        let document = XmlWriter::document("AccessControlPolicy", "", |xml| acl.write(xml));
        for expected in ["<Type>Group</Type><URI>", "<Type>CanonicalUser</Type><ID>"] {
            assert!(document.contains(expected), "{document}");
        }
    }

    #[test]
    fn documents_round_trip() {
        let acl = Acl {
            owner: "alice".into(),
            grants: vec![
                (Grantee::Everybody, Permission::Read),
                (Grantee::SignedIn, Permission::ReadAcp),
                (Grantee::User("alice".into()), Permission::FullControl),
                (Grantee::User("bob".into()), Permission::WriteAcp),
            ],
        };
        let document = XmlWriter::document("AccessControlPolicy", "", |xml| acl.write(xml));
        assert_eq!(Acl::parse(document.as_bytes(), "alice", &is_user), Ok(acl));

        for (old, new, expected) in [
            ("READ_ACP", "READ_ALL", Code::MalformedACLError),
            ("AccessControlList", "List", Code::MalformedACLError),
            ("<ID>bob", "<ID>carol", Code::InvalidArgument),
            ("AllUsers", "NoUsers", Code::InvalidArgument),
            ("<Owner><ID>alice", "<Owner><ID>bob", Code::AccessDenied),
        ] {
            let document = document.replace(old, new);
            let parsed = Acl::parse(document.as_bytes(), "alice", &is_user);
            assert_eq!(parsed.map_err(|error| error.code), Err(expected), "{new}");
        }
    }

    #[test]
    fn each_spelling_gives_the_same_acl() {
        let canned = |name, bucket_owner| Acl::canned(name, "alice", bucket_owner).unwrap();
        let mut shared = canned("public-read", "bob");
        shared
            .grants
            .push((Grantee::User("bob".into()), Permission::Read));
        for (acl, bucket_owner, count) in [
            (canned("private", "bob"), "bob", 6),
            (canned("private", "alice"), "alice", 7),
            (canned("public-read", "bob"), "bob", 1),
            (canned("public-read-write", "bob"), "bob", 1),
            (canned("bucket-owner-full-control", "bob"), "bob", 3),
            (shared, "bob", 2),
        ] {
            let spellings = acl.spellings(bucket_owner);
            assert_eq!(spellings.len(), count, "{spellings:?}");
            for pairs in spellings {
                let pairs: Vec<_> = pairs
                    .iter()
                    .map(|(name, value)| (*name, &**value))
                    .collect();
                let parsed = Acl::in_headers(&headers(&pairs), "alice", bucket_owner, &is_user);
                let parsed = parsed.unwrap().unwrap_or(Acl::private("alice"));
                assert_eq!(parsed.owner, acl.owner);
                assert_eq!(
                    BTreeSet::from_iter(&parsed.grants),
                    BTreeSet::from_iter(&acl.grants)
                );
            }
        }
        let native = Acl::default().spellings("bob");
        assert_eq!(native, Acl::private("bob").spellings("bob"));
    }

    #[test]
    fn headers_are_parsed() {
        let parse = |pairs: &[(&'static str, &str)]| {
            let acl = Acl::in_headers(&headers(pairs), "alice", "bob", &is_user);
            acl.map(|acl| acl.map(|acl| acl.grants))
                .map_err(|error| error.code)
        };
        let alice = Grantee::User("alice".into());
        let bob = Grantee::User("bob".into());
        assert_eq!(parse(&[]), Ok(None));
        assert_eq!(
            parse(&[("x-amz-acl", "bucket-owner-read")]),
            Ok(Some(vec![
                (alice, Permission::FullControl),
                (bob.clone(), Permission::Read)
            ]))
        );
        let everybody = format!("id=\"bob\", uri=\"{EVERYBODY}\"");
        assert_eq!(
            parse(&[("x-amz-grant-read", &everybody)]),
            Ok(Some(vec![
                (bob, Permission::Read),
                (Grantee::Everybody, Permission::Read)
            ]))
        );
        for (name, value) in [
            ("x-amz-acl", "public-ready"),
            ("x-amz-grant-read", "bob"),
            ("x-amz-grant-read", "id=carol"),
        ] {
            assert_eq!(
                parse(&[(name, value)]),
                Err(Code::InvalidArgument),
                "{value}"
            );
        }
        let many = [("x-amz-grant-read", &*"id=bob,".repeat(101))];
        assert_eq!(parse(&many), Err(Code::MalformedACLError));
        let both = [("x-amz-acl", "private"), ("x-amz-grant-read", "id=bob")];
        assert_eq!(parse(&both), Err(Code::InvalidRequest));
    }
}
