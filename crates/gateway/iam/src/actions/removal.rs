//! Removes a user or a group together with its keys, policies and members.
//!
//! IAM removes only an entity that has nothing left. A client that takes it apart in single
//! requests can be refused halfway, and then leaves an entity behind that has lost some of its
//! keys or policies. With `KvfsForce`, `DeleteUser` and `DeleteGroup` first authorize each of those
//! requests, and then remove everything in one change.
//!
//! A change has a limited size. If the keys or members do not fit, only some of them are removed,
//! and the response has `IsTruncated`. The client then repeats the request.

use domain::config::MAX_CHANGED_ROWS;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query::encode;
use s3_wire::xml::XmlWriter;

use super::{entities, keys};
use crate::parameters::Parameters;
use crate::request::{Request, Rows};
use crate::rows::{self, Entity, Kind};

/// Maximum number of keys or members that one change removes. Each key and the entity itself need
/// a second row for their tombstone.
const BATCH: usize = MAX_CHANGED_ROWS / 2 - 1;

pub(crate) fn delete(request: &Request<'_>, kind: Kind, xml: &mut XmlWriter) -> Rows {
    if !request.parameters.flag("KvfsForce")? {
        return entities::delete(request, kind);
    }
    let entity = &request.entity(kind)?.entity;
    let own = request.caller.member();
    if own.is_some_and(|own| own.id == entity.id) {
        let message = "You cannot remove your own user. Sign in as somebody else to do that.";
        return Err(S3Error::new(Code::DeleteConflict, message));
    }
    let resource = request.arn_of(entity);
    authorize_policies(request, entity, &resource)?;

    // Keys and members go first, so that none of them can act with only some of the policies.
    let mut changes = Vec::new();
    for (id, _) in keys::of(request, entity).into_iter().take(BATCH + 1) {
        request.authorize("iam:DeleteAccessKey", &resource)?;
        changes.push(rows::removal(rows::path("", "key", id)));
    }
    for member in entities::users_in(request, entity).take(BATCH + 1) {
        request.authorize("iam:RemoveUserFromGroup", &resource)?;
        let mut user = member.entity.clone();
        user.groups.remove(&entity.id);
        changes.extend(request.save(&user)?);
    }

    let is_truncated = changes.len() > BATCH;
    xml.text("IsTruncated", is_truncated);
    if !is_truncated {
        changes.push(rows::removal(request.path("entity", &entity.id)));
    }
    Ok(changes)
}

/// Fails unless the caller may take each policy away from the entity, whose ARN is `resource`.
fn authorize_policies(request: &Request<'_>, entity: &Entity, resource: &str) -> Result<()> {
    let kind = entity.kind.title();
    if !entity.inline.is_empty() {
        request.authorize(&format!("iam:Delete{kind}Policy"), resource)?;
    }
    for key in &entity.attached {
        let Some(policy) = request.account().policy(key) else {
            continue;
        };
        // A condition on `iam:PolicyARN` must see the policy that is detached.
        let arn = request.arn_of_policy(key, &policy.managed);
        let form = format!("PolicyArn={}", encode(arn.as_bytes()));
        let parameters = Parameters::parse(form.as_bytes())?;
        let detach = Request {
            parameters: &parameters,
            ..*request
        };
        detach.authorize(&format!("iam:Detach{kind}Policy"), resource)?;
    }
    Ok(())
}
