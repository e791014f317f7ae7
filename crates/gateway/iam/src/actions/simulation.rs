//! `SimulatePrincipalPolicy`: how a request of a user or role would be decided, and why.
//!
//! It uses the same code as real requests, with the current policy of the bucket. It assumes that
//! the object is private and has no tags, and that the request is signed in a header. Conditions
//! see the values in `ContextEntries`, and otherwise those of the simulation request itself.

use std::net::IpAddr;

use s3_wire::error::Result;
use s3_wire::xml::XmlWriter;

use crate::access::arn::with_account_number;
use crate::access::policy::{has_value, is_key, s3_action, without_version};
use crate::access::{AccessRequest, Budget, Case, Values};
use crate::parameters::{Parameters, invalid, shown};
use crate::request::{Request, Rows, at_most, members};

/// Maximum number of pairs of an action and a resource.
const MAX_RESULTS: usize = 100;

pub(crate) fn simulate(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let parameters = request.parameters;
    let caller = request
        .directory
        .caller(request.account_name(), request.source()?, None);
    let actions = parameters.list("ActionNames", "").into_iter().map(action);
    let actions = actions.collect::<Result<Vec<_>>>()?;
    let mut resources = parameters.list("ResourceArns", "");
    if resources.is_empty() {
        resources.push("*");
    }
    at_most(
        actions.len() * resources.len(),
        MAX_RESULTS,
        "pairs of action and resource",
    )?;

    let context = context(parameters)?;
    let values = |key: &str, any_case| match context
        .iter()
        .find(|entry| entry.0.eq_ignore_ascii_case(key))
    {
        Some((_, values)) => Some(values.iter().map(|value| as_seen(key, value)).collect()),
        // Simulate a signature in a header, which most clients use. The console signs this request
        // in its URL, which would give a different value.
        None if key == "s3:authtype" => Some(vec!["REST-HEADER".into()]),
        None if key == "s3:signatureage" => None,
        None if key == "s3:requestobjecttagkeys" => tag_keys(&context),
        None => (request.values)(key, any_case),
    };
    let pairs = actions
        .iter()
        .flat_map(|action| resources.iter().map(move |resource| (*action, *resource)));
    let budget = Budget::default();
    xml.text("IsTruncated", false);
    members(
        xml,
        "EvaluationResults",
        pairs,
        |xml, (action, resource)| {
            // The resource of a list is the bucket. The text after the bucket's name is the prefix.
            let is_list = action.starts_with("s3:ListBucket");
            let (target, prefix) = match resource.split_once('/') {
                Some((bucket, rest)) if is_list || rest.is_empty() => (bucket, rest),
                _ => (resource, ""),
            };
            let target = &with_account_number(target).unwrap_or(target.into());
            let values = |key: &str, any_case| {
                let usual = || match key {
                    "s3:prefix" if is_list => Some(vec![prefix.to_string()]),
                    "s3:versionid" => without_version(action).map(|_| vec!["null".into()]),
                    "s3:objectcreationoperation" => Some(vec!["true".into()]),
                    _ => None,
                };
                values(key, any_case).or_else(usual)
            };
            let explain = |action| {
                (request.explain)(&AccessRequest {
                    caller: &caller,
                    action,
                    resource: target,
                    grant: None,
                    case: Case::Exact,
                    values: &|key, any_case| {
                        values(key, any_case).filter(|_| has_value(action, key))
                    },
                    budget: &budget,
                })
            };
            let (mut decision, mut reason) = explain(action);
            for other in further_actions(action, &values) {
                let (of_other, why) = explain(other);
                if decision == "allowed" && of_other != "allowed" {
                    (decision, reason) = (of_other, format!("it also needs {other}, and {why}"));
                }
            }
            xml.text("EvalActionName", action);
            xml.text("EvalResourceName", resource);
            xml.text("EvalDecision", decision);
            xml.text("KvfsReason", reason);
        },
    );
    Ok(Vec::new())
}

/// Returns the other actions that a request for an action needs, if it has these values.
fn further_actions(action: &str, values: Values<'_>) -> Vec<&'static str> {
    let has = |key| action == "s3:PutObject" && values(key, false).is_some();
    let acl = values("s3:x-amz-acl", false).unwrap_or_default().concat();
    let is_public = acl.starts_with("public-") || acl == "authenticated-read";
    let rules = [
        (action == "s3:GetObjectAttributes", "s3:GetObject"),
        (
            action == "s3:GetObjectVersionAttributes",
            "s3:GetObjectVersion",
        ),
        (has("s3:x-amz-acl") && is_public, "s3:PutObjectAcl"),
        (has("s3:requestobjecttagkeys"), "s3:PutObjectTagging"),
        (has("s3:object-lock-mode"), "s3:PutObjectRetention"),
        (has("s3:object-lock-legal-hold"), "s3:PutObjectLegalHold"),
    ];
    rules
        .into_iter()
        .filter(|rule| rule.0)
        .map(|rule| rule.1)
        .collect()
}

/// Returns the canonical spelling of an action. Fails for an unknown action, so that a typo does
/// not look like a refusal.
fn action(text: &str) -> Result<&str> {
    if text.to_ascii_lowercase().starts_with("iam:") {
        return Ok(text);
    }
    let message = || {
        format!(
            "There is no action {}; expected one such as s3:GetObject.",
            shown(text)
        )
    };
    s3_action(text).ok_or_else(|| invalid(message()))
}

fn context<'a>(parameters: &'a Parameters) -> Result<Vec<(&'a str, Vec<&'a str>)>> {
    // Read the types only so that these parameters are accepted. Each condition operator parses the
    // values itself.
    parameters.list("ContextEntries", ".ContextKeyType");
    let names = parameters
        .list("ContextEntries", ".ContextKeyName")
        .into_iter();
    let values =
        |nth| parameters.list(&format!("ContextEntries.member.{nth}.ContextKeyValues"), "");
    let check = |(key, values): (&'a str, Vec<&'a str>)| {
        let is_address = key.eq_ignore_ascii_case("aws:SourceIp");
        if !is_key(key) || is_address && values.iter().any(|value| value.parse::<IpAddr>().is_err())
        {
            return Err(invalid(format!(
                "The condition key {} is unknown, or its value is invalid.",
                shown(key)
            )));
        }
        Ok((key, values))
    };
    names.zip((1..).map(values)).map(check).collect()
}

/// Returns a value of the context as a real request would have it, which matters for addresses.
fn as_seen(key: &str, value: &str) -> String {
    match value.parse::<IpAddr>() {
        Ok(ip) if key.eq_ignore_ascii_case("aws:SourceIp") => ip.to_canonical().to_string(),
        _ => value.to_string(),
    }
}

/// Returns the keys of the tags that the context gives to an object, if there are any.
fn tag_keys(context: &[(&str, Vec<&str>)]) -> Option<Vec<String>> {
    let pairs = context.iter().filter_map(|(name, _)| name.split_once('/'));
    let tags = pairs.filter(|(group, _)| group.eq_ignore_ascii_case("s3:RequestObjectTag"));
    let keys: Vec<String> = tags.map(|(_, key)| key.into()).collect();
    (!keys.is_empty()).then_some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simulated_client_has_no_mapped_address() {
        assert_eq!(as_seen("aws:sourceip", "::ffff:10.1.0.5"), "10.1.0.5");
        assert_eq!(as_seen("s3:prefix", "::ffff:10.1.0.5"), "::ffff:10.1.0.5");
    }
}
