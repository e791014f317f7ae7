//! A fuzz test for the documents of ACLs.

use s3_wire::xml::XmlWriter;
use testkit::fuzz::{XML_TEXTS, edit};
use testkit::fuzz_target;

use crate::access::acl::{Acl, Grantee};

const ACL: &str = "<AccessControlPolicy>|<Owner><ID>|ann|</ID></Owner>|<AccessControlList>\
    |<Grant><Grantee| xsi:type=\"|CanonicalUser|\"|>|<ID>|bob|</ID>|</Grantee>\
    |<Permission>|WRITE|</Permission></Grant>\
    |<Grant><Grantee>|<URI>http://acs.amazonaws.com/groups/global/|AllUsers|</URI>|</Grantee>\
    |<Permission>|READ|</Permission></Grant>|</AccessControlList></AccessControlPolicy>";

/// Checks the round trip of an ACL, and that the ACL keeps its owner and names no unknown user.
#[test]
fn acls_survive_writing() {
    #[rustfmt::skip]
    let own = ["ann", "eve", "Group", "AuthenticatedUsers", "FULL_CONTROL", "_ACP", "<EmailAddress>bob</EmailAddress>"];
    let words = [XML_TEXTS, &own].concat();
    let is_user = |name: &str| name == "ann" || name == "bob";
    let parse = |document: &[u8]| {
        Acl::parse(document, "ann", &is_user).map(|mut acl| {
            // Sort the grants, because writing moves groups before users.
            acl.grants.sort();
            acl
        })
    };
    parse(&edit(ACL, &[], &[])).unwrap();
    fuzz_target!(|input: &[u8]| {
        let Ok(acl) = parse(&edit(ACL, input, &words)) else {
            return;
        };
        assert_eq!(acl.owner, "ann");
        for (grantee, _) in &acl.grants {
            assert!(!matches!(grantee, Grantee::User(name) if !is_user(name)));
        }
        let written = XmlWriter::document("AccessControlPolicy", "", |xml| acl.write(xml));
        assert_eq!(parse(written.as_bytes()), Ok(acl));
    });
}
