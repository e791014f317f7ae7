//! Selects and describes the statements of policies that `kvfs compare` compares.
//! [`transfer::equality`] decides which statements are equal.

use serde_json::Value as Json;
use transfer::equality::statement_in_force;

use super::inventory::{Item, Value, unordered};
use crate::identities::iam::permissions::statements_in;

/// The actions that only replication from another kvfs store (a *site*) uses. Statements that grant
/// them differ between sites by design, so they are not compared.
const REPLICATING: [&str; 3] = [
    "s3:replicateobject",
    "s3:replicatedelete",
    "s3:replicatetags",
];

/// The actions that `kvfs user add` can grant to another site together with [`REPLICATING`].
const ACCOMPANYING: [&str; 2] = ["s3:deleteobjectversion", "s3:createbucket"];

/// The statements of one or more policies.
#[derive(Default)]
pub(super) struct Statements {
    items: Vec<Item>,
    /// Whether a statement was left out, because it only lets another site replicate.
    pub allows_replication: bool,
}

impl Statements {
    pub fn of(policy: &str) -> Self {
        let mut statements = Self::default();
        statements.extend(statements_in(policy));
        statements
    }

    pub fn extend(&mut self, statements: Vec<Json>) {
        for statement in statements {
            if is_for_replication(&statement) {
                self.allows_replication = true;
            } else {
                self.items.push(Item {
                    exact: statement_in_force(&statement).to_string(),
                    shown: describe(&statement),
                });
            }
        }
    }

    pub fn is_only_for_replication(&self) -> bool {
        self.allows_replication && self.items.is_empty()
    }

    pub fn into_value(self) -> Value {
        unordered(self.items)
    }
}

fn is_for_replication(statement: &Json) -> bool {
    let actions = lowercase(&statement["Action"]);
    let is_replicating = |action: &String| REPLICATING.contains(&action.as_str());
    let is_known = |action: &String| is_replicating(action) || ACCOMPANYING.contains(&&**action);
    let is_for_paired_buckets = !statement["Condition"]["Bool"]["kvfs:PairedBucket"].is_null();
    let is_public = texts(&statement["Principal"]).contains(&"*".to_string());

    statement["Effect"] == "Allow"
        && !is_public
        && !actions.is_empty()
        && actions.iter().all(is_known)
        && (actions.iter().any(is_replicating) || is_for_paired_buckets)
}

/// Describes a statement. The values of its conditions are left out, because some of them serve as
/// secrets, such as the `aws:Referer` that a CDN sends.
fn describe(statement: &Json) -> String {
    let parts = [
        ("Effect", ""),
        ("Action", " "),
        ("NotAction", " all actions but "),
        ("Resource", " on "),
        ("NotResource", " on all but "),
        ("Principal", " for "),
        ("NotPrincipal", " for all but "),
    ];
    let mut text = String::new();
    for (field, words) in parts {
        if !statement[field].is_null() {
            text += words;
            text += &texts(&statement[field]).join(", ");
        }
    }

    let conditions = statement["Condition"].as_object().into_iter().flatten();
    let tests = conditions.filter_map(|(_, tests)| tests.as_object());
    let keys: Vec<_> = tests.flat_map(|tests| tests.keys().cloned()).collect();
    if !keys.is_empty() {
        text += &format!(", with a condition on {}", keys.join(", "));
    }
    text
}

/// Returns all single values within a value.
fn texts(value: &Json) -> Vec<String> {
    match value {
        Json::Null => Vec::new(),
        Json::String(text) => vec![text.clone()],
        Json::Array(all) => all.iter().flat_map(texts).collect(),
        Json::Object(fields) => fields.values().flat_map(texts).collect(),
        other => vec![other.to_string()],
    }
}

fn lowercase(value: &Json) -> Vec<String> {
    let texts = texts(value);
    texts.iter().map(|text| text.to_ascii_lowercase()).collect()
}
