//! Instance profiles: named containers for one role, with which EC2 gives that role to a machine.
//!
//! They give no permissions here. They are stored because Ansible creates one with each role by
//! default, and reads it back.

use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::XmlWriter;

use super::entities;
use crate::request::{Request, Rows, at_most, exists, members, missing, write_created};
use crate::rows::{self, Kind, Profile};
use crate::tags;

/// Maximum number of instance profiles of an account: one for each role.
const MAX_PROFILES: usize = 20_000;

/// The longest name, in characters, as in AWS.
const MAX_NAME: usize = 128;

/// Returns the profile in `InstanceProfileName`.
pub(crate) fn named<'a>(request: &Request<'a>) -> Result<&'a Profile> {
    let name = request.parameters.required("InstanceProfileName")?;
    let found = request.account().profiles.get(&name.to_ascii_lowercase());
    found.ok_or_else(|| missing("instance profile", name))
}

pub(crate) fn arn(request: &Request<'_>, profile: &Profile) -> String {
    request.arn(&format!("instance-profile{}{}", profile.path, profile.name))
}

/// Returns the rows that change the profile in `InstanceProfileName`.
pub(crate) fn edit(request: &Request<'_>, edit: impl FnOnce(&mut Profile) -> Result<()>) -> Rows {
    let mut profile = named(request)?.clone();
    edit(&mut profile)?;
    Ok(vec![rows::row(path(request, &profile), &profile, None)])
}

pub(crate) fn create(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let name = request.parameters.name("InstanceProfileName", MAX_NAME)?;
    if named(request).is_ok() {
        return Err(exists("instance profile", name));
    }
    let count = request.account().profiles.len();
    at_most(count + 1, MAX_PROFILES, "instance profiles")?;

    let mut profile = Profile {
        id: request.new_id("AIPA"),
        name: name.into(),
        path: request.parameters.path("Path")?.unwrap_or("/").into(),
        created_ms: request.now_ms,
        tags: Default::default(),
        role: None,
    };
    tags::merge(&mut profile.tags, request.parameters)?;
    xml.element("InstanceProfile", |xml| write(request, xml, &profile));
    Ok(vec![rows::row(path(request, &profile), &profile, None)])
}

pub(crate) fn get(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let profile = named(request)?;
    xml.element("InstanceProfile", |xml| write(request, xml, profile));
    Ok(Vec::new())
}

pub(crate) fn list(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let is_below = request.below_prefix();
    write_page(request, xml, |profile| is_below(&profile.path))
}

pub(crate) fn list_for_role(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let id = &request.entity(Kind::Role)?.entity.id;
    write_page(request, xml, |profile| profile.role.as_ref() == Some(id))
}

pub(crate) fn delete(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let profile = named(request)?;
    if role_of(request, profile).is_some() {
        let name = &profile.name;
        let message = format!("The instance profile {name} still has a role. Remove it first.");
        return Err(S3Error::new(Code::DeleteConflict, message));
    }
    Ok(vec![rows::removal(path(request, profile))])
}

pub(crate) fn add_role(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let role = &request.entity(Kind::Role)?.entity;
    // Whoever reads a profile also sees the details of its role, so require a permission for that
    // role.
    request.authorize("iam:PassRole", &request.arn_of(role))?;
    edit(request, |profile| {
        let count = usize::from(role_of(request, profile).is_some());
        at_most(count + 1, 1, "role for an instance profile")?;
        profile.role = Some(role.id.clone());
        Ok(())
    })
}

pub(crate) fn remove_role(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let role = &request.entity(Kind::Role)?.entity;
    edit(request, |profile| {
        match profile.role.take_if(|id| *id == role.id) {
            Some(_) => Ok(()),
            None => Err(missing("such role in the instance profile", &profile.name)),
        }
    })
}

fn path(request: &Request<'_>, profile: &Profile) -> String {
    request.path("profile", &profile.name.to_ascii_lowercase())
}

/// Returns the role of a profile, unless it has none or that was deleted.
fn role_of<'a>(request: &Request<'a>, profile: &Profile) -> Option<&'a rows::Entity> {
    Some(&request.account().with_id(profile.role.as_ref()?)?.entity)
}

fn write_page(request: &Request<'_>, xml: &mut XmlWriter, fits: impl Fn(&Profile) -> bool) -> Rows {
    let all = request.account().profiles.iter();
    let all = all.filter(|(_, profile)| fits(profile));
    let page = request.page(xml, all.map(|(key, profile)| (key.clone(), profile)))?;
    members(xml, "InstanceProfiles", page, |xml, profile| {
        write(request, xml, profile)
    });
    Ok(Vec::new())
}

fn write(request: &Request<'_>, xml: &mut XmlWriter, profile: &Profile) {
    xml.text("Path", &profile.path);
    xml.text("InstanceProfileName", &profile.name);
    xml.text("InstanceProfileId", &profile.id);
    xml.text("Arn", arn(request, profile));
    write_created(xml, profile.created_ms);
    members(xml, "Roles", role_of(request, profile), |xml, role| {
        entities::write(request, xml, role)
    });
    tags::write(xml, &profile.tags);
}
