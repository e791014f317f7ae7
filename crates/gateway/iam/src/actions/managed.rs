//! Managed policies and their versions.

use domain::timestamp::rfc3339;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query::encode;
use s3_wire::xml::XmlWriter;

use super::attachments::{MAX_NAME, document};
use crate::directory::BUILT_INS;
use crate::request::{Request, Rows, at_most, exists, members, missing, write_created};
use crate::rows::{self, Kind, Managed};
use crate::tags;

/// Maximum number of versions of a policy, as in AWS.
const MAX_VERSIONS: usize = 5;

/// Returns the rows that change the policy in `PolicyArn`.
pub(crate) fn edit(request: &Request<'_>, edit: impl FnOnce(&mut Managed) -> Result<()>) -> Rows {
    let (key, policy) = changeable(request)?;
    let mut policy = policy.clone();
    edit(&mut policy)?;
    Ok(vec![rows::row(request.path("policy", &key), &policy, None)])
}

pub(crate) fn create(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let parameters = request.parameters;
    let name = parameters.name("PolicyName", MAX_NAME)?;
    let key = name.to_ascii_lowercase();
    let path = request.path("policy", &key);
    if request.directory.has_row(&path) {
        return Err(exists("policy", name));
    }
    let mut policy = Managed {
        id: request.new_id("ANPA"),
        name: name.into(),
        path: parameters.path("Path")?.unwrap_or("/").into(),
        description: parameters.description()?.unwrap_or_default().into(),
        created_ms: request.now_ms,
        tags: Default::default(),
        versions: [(1, (request.now_ms, document(request)?))].into(),
        default: 1,
        last: 1,
    };
    tags::merge(&mut policy.tags, parameters)?;
    xml.element("Policy", |xml| write(request, xml, &key, &policy));
    Ok(vec![rows::row(path, &policy, None)])
}

pub(crate) fn get(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let (key, policy) = request.policy()?;
    xml.element("Policy", |xml| write(request, xml, &key, policy));
    Ok(Vec::new())
}

pub(crate) fn list(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let scope = request
        .parameters
        .choice("Scope", &["All", "AWS", "Local"])?;
    let only_attached = request.parameters.flag("OnlyAttached")?;
    let (account, is_below) = (request.account(), request.below_prefix());
    let own = account.policies.iter().filter(|_| scope != Some("AWS"));
    let built_in = BUILT_INS.iter().filter(|_| scope != Some("Local"));
    let mut all: Vec<_> = own
        .chain(built_in)
        .map(|(key, policy)| (key, &policy.managed))
        .collect();
    all.sort_by_key(|(key, _)| *key);
    let wanted = all.into_iter().filter(|(key, policy)| {
        is_below(&policy.path) && (!only_attached || account.holders(key).next().is_some())
    });
    let page = request.page(xml, wanted.map(|entry| (entry.0.clone(), entry)))?;
    members(xml, "Policies", page, |xml, (key, policy)| {
        write(request, xml, key, policy)
    });
    Ok(Vec::new())
}

pub(crate) fn delete(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let (key, policy) = changeable(request)?;
    if let Some(holder) = request.account().holders(&key).next() {
        let (name, kind, holder) = (&policy.name, holder.kind.word(), &holder.name);
        let message = format!("The policy {name} is still attached to the {kind} {holder}.");
        return Err(S3Error::new(Code::DeleteConflict, message));
    }
    Ok(vec![rows::removal(request.path("policy", &key))])
}

pub(crate) fn create_version(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    edit(request, |policy| {
        policy.last += 1;
        policy
            .versions
            .insert(policy.last, (request.now_ms, document(request)?));
        if request.parameters.flag("SetAsDefault")? {
            policy.default = policy.last;
        }
        xml.element("PolicyVersion", |xml| {
            write_version(xml, policy, policy.last)
        });
        at_most(policy.versions.len(), MAX_VERSIONS, "versions of a policy")
    })
}

pub(crate) fn get_version(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let (_, policy) = request.policy()?;
    let number = version(request, policy)?;
    xml.element("PolicyVersion", |xml| {
        write_version(xml, policy, number);
        xml.text("Document", encode(policy.versions[&number].1.as_bytes()));
    });
    Ok(Vec::new())
}

pub(crate) fn list_versions(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let (_, policy) = request.policy()?;
    let newest_first = policy.versions.keys().rev();
    let page = request.page(
        xml,
        newest_first.map(|version| ((u32::MAX - version).to_string(), *version)),
    )?;
    members(xml, "Versions", page, |xml, number| {
        write_version(xml, policy, number)
    });
    Ok(Vec::new())
}

pub(crate) fn set_default(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    edit(request, |policy| {
        policy.default = version(request, policy)?;
        Ok(())
    })
}

pub(crate) fn delete_version(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    edit(request, |policy| {
        let number = version(request, policy)?;
        if number == policy.default {
            let message = "The default version of a policy cannot be deleted.";
            return Err(S3Error::new(Code::DeleteConflict, message));
        }
        policy.versions.remove(&number);
        Ok(())
    })
}

pub(crate) fn list_holders(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let (key, _) = request.policy()?;
    let wanted = request
        .parameters
        .choice("EntityFilter", &["User", "Group", "Role"])?;
    let is_below = request.below_prefix();
    let all = request.account().holders(&key);
    let all = all.filter(|entity| {
        is_below(&entity.path) && wanted.is_none_or(|kind| kind == entity.kind.title())
    });
    let keyed = all.map(|entity| {
        (
            format!("{}{}", entity.kind as u8, entity.name.to_ascii_lowercase()),
            entity,
        )
    });
    let page = request.page(xml, keyed)?;
    for kind in [Kind::User, Kind::Group, Kind::Role] {
        let (title, of_kind) = (
            kind.title(),
            page.iter().filter(|entity| entity.kind == kind),
        );
        members(xml, &format!("Policy{title}s"), of_kind, |xml, entity| {
            xml.text(&format!("{title}Name"), &entity.name);
            xml.text(&format!("{title}Id"), &entity.id);
        });
    }
    Ok(Vec::new())
}

fn changeable<'a>(request: &Request<'a>) -> Result<(String, &'a Managed)> {
    let (key, policy) = request.policy()?;
    if BUILT_INS.contains_key(&key) {
        let message = format!(
            "The policy {} is built in, and cannot be changed.",
            policy.name
        );
        return Err(S3Error::new(Code::AccessDenied, message));
    }
    Ok((key, policy))
}

/// Returns the number in `VersionId`, if the policy has this version.
fn version(request: &Request<'_>, policy: &Managed) -> Result<u32> {
    let id = request.parameters.required("VersionId")?;
    let number = id.strip_prefix('v').and_then(|digits| digits.parse().ok());
    let number = number.filter(|number| policy.versions.contains_key(number));
    number.ok_or_else(|| missing("version", id))
}

fn write(request: &Request<'_>, xml: &mut XmlWriter, key: &str, policy: &Managed) {
    xml.text("PolicyName", &policy.name);
    xml.text("PolicyId", &policy.id);
    xml.text("Arn", request.arn_of_policy(key, policy));
    xml.text("Path", &policy.path);
    xml.text("Description", &policy.description);
    xml.text("DefaultVersionId", format_args!("v{}", policy.default));
    xml.text("AttachmentCount", request.account().holders(key).count());
    xml.text("IsAttachable", true);
    write_created(xml, policy.created_ms);
    let updated = policy.versions.values().map(|(ms, _)| *ms).max();
    xml.text("UpdateDate", rfc3339(updated.unwrap_or_default()));
    tags::write(xml, &policy.tags);
}

fn write_version(xml: &mut XmlWriter, policy: &Managed, number: u32) {
    xml.text("VersionId", format_args!("v{number}"));
    xml.text("IsDefaultVersion", number == policy.default);
    write_created(xml, policy.versions[&number].0);
}
