//! The actions that change and list tags.

use s3_wire::error::Result;
use s3_wire::xml::XmlWriter;

use super::{managed, profiles};
use crate::providers;
use crate::request::{On, Request, Rows, members};
use crate::rows::Tags;
use crate::tags::{merge, write_one};

pub(crate) fn add(request: &Request<'_>, on: On) -> Rows {
    edit(request, on, |tags| merge(tags, request.parameters))
}

pub(crate) fn remove(request: &Request<'_>, on: On) -> Rows {
    let keys = request.parameters.list("TagKeys", "");
    edit(request, on, |tags| {
        tags.retain(|key, _| !keys.contains(&key.as_str()));
        Ok(())
    })
}

pub(crate) fn list(request: &Request<'_>, on: On, xml: &mut XmlWriter) -> Rows {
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
