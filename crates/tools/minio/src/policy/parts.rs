//! Turns an identity policy into documents that IAM accepts, without adding permissions.

use iam::access::policy::{Kind, Policy};
use serde_json::{Value, json};

use super::{items, statements};
use crate::error::{Refusal, Result};

/// The result for one policy.
pub(crate) struct Parts {
    /// At least one document.
    pub documents: Vec<Value>,
    /// The `Allow` statements that are missing, each with its reason.
    pub left_behind: Vec<String>,
}

/// Splits a policy into documents. Fails if kvfs cannot evaluate one of its `Deny` statements.
pub(crate) fn of(policy: &Value) -> Result<Parts> {
    let mut left_behind = Vec::new();
    match check(policy) {
        Ok(()) => {
            return Ok(Parts {
                documents: vec![policy.clone()],
                left_behind,
            });
        }
        Err(error) if policy.get("Statement").is_none() => return Err(error),
        Err(_) => {}
    }

    let mut kept = Vec::new();
    for (statement, number) in statements(policy).iter().zip(1..) {
        match split(std::slice::from_ref(statement)) {
            Ok(_) => kept.push(statement.clone()),
            Err(error) if statement["Effect"] == "Allow" => {
                left_behind.push(format!("its statement {number}: {error}"));
            }
            Err(error) => return Err(Refusal::invalid(format!("its statement {number}: {error}"))),
        }
    }
    if kept.is_empty() {
        // A policy needs a statement. This one matches no request.
        kept.push(json!({"Effect": "Allow", "Action": "none:Nothing", "Resource": "*"}));
    }
    // Sort the Deny statements first. The first part keeps the policy's name, and can be attached
    // alone, so it must not have an Allow unless it has every Deny.
    kept.sort_by_key(|statement| statement["Effect"] == "Allow");
    Ok(Parts {
        documents: split(&kept)?,
        left_behind,
    })
}

/// Halves the statements, and then the resources of a single one, until each document is valid.
fn split(all: &[Value]) -> Result<Vec<Value>> {
    let document = json!({"Version": "2012-10-17", "Statement": all});
    let Err(error) = check(&document) else {
        return Ok(vec![document]);
    };
    if all.len() > 1 {
        let (front, back) = all.split_at(all.len() / 2);
        return Ok([split(front)?, split(back)?].concat());
    }
    let resources = items(&all[0]["Resource"]);
    if resources.len() < 2 {
        return Err(error);
    }
    let (front, back) = resources.split_at(resources.len() / 2);
    split(&[front, back].map(|half| {
        let mut statement = all[0].clone();
        statement["Resource"] = json!(half);
        statement
    }))
}

fn check(document: &Value) -> Result<()> {
    Policy::of_kind(Kind::Identity, &document.to_string())?;
    Ok(())
}
