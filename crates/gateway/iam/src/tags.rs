//! The tags of users, roles, policies, instance profiles and providers. They are labels, and no
//! condition reads them.

use s3_wire::error::Result;
use s3_wire::xml::XmlWriter;

use super::parameters::{Parameters, invalid, is_text, shown};
use super::request::{at_most, members};
use super::rows::Tags;

/// Maximum number of tags of one resource, as in AWS.
const MAX_TAGS: usize = 50;

/// Adds the tags in the parameters.
pub(super) fn merge(tags: &mut Tags, parameters: &Parameters) -> Result<()> {
    for (key, nth) in parameters.list("Tags", ".Key").into_iter().zip(1..) {
        let value = parameters
            .raw(&format!("Tags.member.{nth}.Value"))
            .unwrap_or_default();
        if key.is_empty() || !is_text(key, 128) || !is_text(value, 256) {
            return Err(invalid(format!(
                "The tag {} needs a key of 1 to 128 characters, and a value of at most 256.",
                shown(key)
            )));
        }
        tags.insert(key.into(), value.into());
    }
    at_most(tags.len(), MAX_TAGS, "tags")
}

/// Writes tags, if there are any.
pub(super) fn write(xml: &mut XmlWriter, tags: &Tags) {
    if !tags.is_empty() {
        members(xml, "Tags", tags, write_one);
    }
}

pub(super) fn write_one(xml: &mut XmlWriter, (key, value): (&String, &String)) {
    xml.text("Key", key);
    xml.text("Value", value);
}
