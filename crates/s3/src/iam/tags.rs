//! The tags of users, roles, policies and providers. They are labels, and no condition reads them.

use super::parameters::{Parameters, invalid, is_text, shown};
use super::request::{On, Request, Rows, at_most, members};
use super::rows::Tags;
use super::{managed, providers};
use crate::wire::error::Result;
use crate::wire::xml::XmlWriter;

/// The most tags of one thing, as in AWS.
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

pub(super) fn add(request: &Request<'_>, on: On) -> Rows {
    edit(request, on, |tags| merge(tags, request.parameters))
}

pub(super) fn remove(request: &Request<'_>, on: On) -> Rows {
    let keys = request.parameters.list("TagKeys", "");
    edit(request, on, |tags| {
        tags.retain(|key, _| !keys.contains(&key.as_str()));
        Ok(())
    })
}

pub(super) fn list(request: &Request<'_>, on: On, xml: &mut XmlWriter) -> Rows {
    let tags = match on {
        On::Entity(kind) => &request.entity(kind)?.entity.tags,
        On::Policy => &request.policy()?.1.tags,
        _ => &request.provider()?.tags,
    };
    let page = request.page(xml, tags.iter().map(|tag| (tag.0.clone(), tag)))?;
    members(xml, "Tags", page, write_one);
    Ok(Vec::new())
}

/// Writes tags, if there are any.
pub(super) fn write(xml: &mut XmlWriter, tags: &Tags) {
    if !tags.is_empty() {
        members(xml, "Tags", tags, write_one);
    }
}

fn write_one(xml: &mut XmlWriter, (key, value): (&String, &String)) {
    xml.text("Key", key);
    xml.text("Value", value);
}

fn edit(request: &Request<'_>, on: On, edit: impl FnOnce(&mut Tags) -> Result<()>) -> Rows {
    match on {
        On::Entity(kind) => request.edit(kind, |it| edit(&mut it.tags)),
        On::Policy => managed::edit(request, |it| edit(&mut it.tags)),
        _ => providers::edit(request, |it| edit(&mut it.tags)),
    }
}
