//! The actions that change and list tags.

use super::request::{On, Request, Rows, members};
use super::rows::Tags;
use super::tags::{merge, write_one};
use super::{managed, profiles, providers};
use crate::wire::error::Result;
use crate::wire::xml::XmlWriter;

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
        On::Profile => &profiles::named(request)?.tags,
        _ => &request.provider()?.tags,
    };
    let page = request.page(xml, tags.iter().map(|tag| (tag.0.clone(), tag)))?;
    members(xml, "Tags", page, write_one);
    Ok(Vec::new())
}

fn edit(request: &Request<'_>, on: On, edit: impl FnOnce(&mut Tags) -> Result<()>) -> Rows {
    match on {
        On::Entity(kind) => request.edit(kind, |entity| edit(&mut entity.tags)),
        On::Policy => managed::edit(request, |policy| edit(&mut policy.tags)),
        On::Profile => profiles::edit(request, |profile| edit(&mut profile.tags)),
        _ => providers::edit(request, |provider| edit(&mut provider.tags)),
    }
}
