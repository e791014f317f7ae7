//! `SimulatePrincipalPolicy`: how a request of a user or role would be decided, and why.
//!
//! It uses the same code as real requests, with the present policy of the bucket. An object is
//! taken to be private and without tags. Conditions see the values in `ContextEntries`, and
//! otherwise those of this request.

use std::net::IpAddr;

use super::parameters::{Parameters, invalid, shown};
use super::request::{Request, Rows, at_most, members};
use crate::access::AccessRequest;
use crate::access::arn::with_account_number;
use crate::access::policy::{has_value, is_key, s3_action};
use crate::wire::error::Result;
use crate::wire::xml::XmlWriter;

/// The most pairs of an action and a resource.
const MAX_RESULTS: usize = 100;

pub(super) fn simulate(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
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
    let values =
        |key: &str, any_case| match context.iter().find(|it| it.0.eq_ignore_ascii_case(key)) {
            Some((_, values)) => Some(values.iter().map(|it| it.to_string()).collect()),
            None => (request.values)(key, any_case),
        };
    let pairs = actions
        .iter()
        .flat_map(|action| resources.iter().map(move |it| (*action, *it)));
    xml.text("IsTruncated", false);
    members(
        xml,
        "EvaluationResults",
        pairs,
        |xml, (action, resource)| {
            // A list is about the bucket. What follows its name is the prefix.
            let is_list = action.starts_with("s3:ListBucket");
            let (target, prefix) = match resource.split_once('/') {
                Some((bucket, rest)) if is_list || rest.is_empty() => (bucket, rest),
                _ => (resource, ""),
            };
            let target = &with_account_number(target).unwrap_or(target.into());
            let values = |key: &str, any_case| {
                let listed = || (is_list && key == "s3:prefix").then(|| vec![prefix.to_string()]);
                values(key, any_case)
                    .or_else(listed)
                    .filter(|_| has_value(action, key))
            };
            let (decision, reason) = (request.explain)(&AccessRequest {
                caller: &caller,
                action,
                resource: target,
                grant: None,
                has_unknown_tags: false,
                values: &values,
            });
            xml.text("EvalActionName", action);
            xml.text("EvalResourceName", resource);
            xml.text("EvalDecision", decision);
            xml.text("KvfsReason", reason);
        },
    );
    Ok(Vec::new())
}

/// Returns the usual spelling of an action. A mistake must not look like a refusal.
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
    // Each operator parses the values itself, so their types are not needed.
    parameters.list("ContextEntries", ".ContextKeyType");
    let names = parameters
        .list("ContextEntries", ".ContextKeyName")
        .into_iter();
    let values =
        |nth| parameters.list(&format!("ContextEntries.member.{nth}.ContextKeyValues"), "");
    let check = |(key, values): (&'a str, Vec<&'a str>)| {
        let is_address = key.eq_ignore_ascii_case("aws:SourceIp");
        if !is_key(key) || is_address && values.iter().any(|it| it.parse::<IpAddr>().is_err()) {
            return Err(invalid(format!(
                "The condition key {} is unknown, or its value is invalid.",
                shown(key)
            )));
        }
        Ok((key, values))
    };
    names.zip((1..).map(values)).map(check).collect()
}
