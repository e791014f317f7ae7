//! Reads the policy, the ACL, the public access block, the ownership and the tags of a bucket.

use anyhow::Result;
use iam::access::acl::Acl;
use iam::access::{Ownership, PublicAccess};
use s3_wire::documents;
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};

use super::Settings;

/// Maximum number of tags of a bucket.
const MAX_TAGS: usize = 50;

impl Settings<'_> {
    pub async fn policy(&self) -> Result<Option<String>> {
        let document = self.get("policy").await?;
        Ok(document.map(|text| String::from_utf8_lossy(&text).into_owned()))
    }

    /// Returns the ACL. For a bucket that a dry run has only planned, the ACL has no owner and no
    /// grants.
    pub async fn acl(&self) -> Result<Acl> {
        let Some(document) = self.get("acl").await? else {
            return Ok(Acl::default());
        };
        let root = Element::parse(&document, "AccessControlPolicy")?;
        let owner = root.child("Owner")?.map(|owner| owner.required("ID"));
        let owner = owner.transpose()?.unwrap_or_default();
        Ok(Acl::parse(&document, owner, &|_| true)?)
    }

    /// Returns the public access block. Without one, nothing is blocked.
    pub async fn public_access(&self) -> Result<PublicAccess> {
        if self.is_planned {
            return Ok(PublicAccess::OF_NEW_BUCKET);
        }
        let Some(document) = self.get("publicAccessBlock").await? else {
            return Ok(PublicAccess::default());
        };
        let root = Element::parse(&document, "PublicAccessBlockConfiguration")?;
        Ok(PublicAccess {
            block_acls: root.flag("BlockPublicAcls")?,
            ignore_acls: root.flag("IgnorePublicAcls")?,
            block_policy: root.flag("BlockPublicPolicy")?,
            restrict: root.flag("RestrictPublicBuckets")?,
        })
    }

    pub async fn ownership(&self) -> Result<Option<Ownership>> {
        let Some(document) = self.get("ownershipControls").await? else {
            return Ok(None);
        };
        let root = Element::parse(&document, "OwnershipControls")?;
        let name = root
            .child("Rule")?
            .map(|rule| rule.required("ObjectOwnership"));
        Ok(name.transpose()?.and_then(Ownership::parse))
    }

    pub async fn tags(&self) -> Result<Vec<(String, String)>> {
        let document = self.get("tagging").await?;
        let tags = document.map(|xml| documents::tags(&xml, MAX_TAGS));
        Ok(tags.transpose()?.unwrap_or_default())
    }

    pub fn tags_document(tags: &[(String, String)]) -> String {
        XmlWriter::document("Tagging", NAMESPACE, |xml| {
            xml.element("TagSet", |xml| {
                for (key, value) in tags {
                    xml.element("Tag", |xml| {
                        xml.text("Key", key);
                        xml.text("Value", value);
                    });
                }
            });
        })
    }

    /// Fails if the store would refuse these tags of a bucket.
    pub fn check_tags(tags: &[(String, String)]) -> Result<()> {
        documents::tags(Self::tags_document(tags).as_bytes(), MAX_TAGS)?;
        Ok(())
    }
}
