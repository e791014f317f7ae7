//! Explains why a text cannot be parsed as a policy, and names the wrong field.

use serde_json::Value;

/// A field's name, whether it is required, a check of its value, and a description of the valid
/// values.
type Field = (&'static str, bool, fn(&Value) -> bool, &'static str);

/// Maximum number of characters of a wrong value in a message.
const MAX_QUOTED: usize = 80;

const TEXTS: &str = "a string or a list of strings";

#[rustfmt::skip]
const DOCUMENT: &[Field] = &[
    ("Version", false, Value::is_string, "a text"),
    ("Id", false, Value::is_string, "a text"),
    ("ID", false, Value::is_string, "a text"),
    ("Statement", true, |value| each(value).iter().all(Value::is_object),
        "an object or a list of them"),
];

#[rustfmt::skip]
const STATEMENT: &[Field] = &[
    ("Sid", false, Value::is_string, "a text"),
    ("Effect", true, |value| value == "Allow" || value == "Deny", "Allow or Deny"),
    ("Principal", false, |value| value.is_string() || value.is_object(),
        "\"*\" or {\"AWS\": USERS}"),
    ("Action", false, is_texts, TEXTS),
    ("NotAction", false, is_texts, TEXTS),
    ("Resource", false, is_texts, TEXTS),
    ("NotResource", false, is_texts, TEXTS),
    ("Condition", false, is_condition, "{OPERATOR: {KEY: VALUES}}"),
];

/// Returns what is wrong with a text that cannot be read as a policy.
pub(super) fn problem(text: &str) -> String {
    let document: Value = match serde_json::from_str(text) {
        Ok(document) => document,
        Err(error) => {
            let (line, column) = (error.line(), error.column());
            return format!("it is not valid JSON in line {line}, column {column}");
        }
    };
    let in_statements = || {
        let mut statements = each(&document["Statement"]).iter().enumerate();
        statements.find_map(|(at, statement)| {
            check(statement, STATEMENT, &format!("statement {}", at + 1))
        })
    };
    let found = check(&document, DOCUMENT, "the policy").or_else(in_statements);
    // A duplicate name is the remaining cause. The checks cannot see it, because a `Value` keeps
    // only the last occurrence.
    found.unwrap_or_else(|| "a name appears twice in one object".into())
}

fn check(value: &Value, fields: &[Field], place: &str) -> Option<String> {
    let Some(object) = value.as_object() else {
        return Some(format!("{place} must be a JSON object"));
    };
    let field = |name: &str| fields.iter().find(|field| field.0 == name);
    for (name, value) in object {
        match (field(name), name.strip_prefix("Not").and_then(field)) {
            (Some((_, _, is_valid, _)), _) if is_valid(value) => {}
            (Some((.., valid)), _) => {
                let found: String = value.to_string().chars().take(MAX_QUOTED).collect();
                return Some(format!("{name} of {place} must be {valid}, not {found}"));
            }
            (None, Some((plain, ..))) => {
                return Some(format!("{name} is not supported; use {plain}"));
            }
            (None, None) => return Some(format!("{place} has the unknown field {name}")),
        }
    }
    let mut required = fields.iter().filter(|field| field.1);
    let missing = required.find(|field| !object.contains_key(field.0))?;
    Some(format!(
        "{place} has no {}; expected {}",
        missing.0, missing.3
    ))
}

/// Returns the elements of a list, or the only one.
fn each(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), |items| items)
}

fn is_texts(value: &Value) -> bool {
    each(value).iter().all(Value::is_string)
}

fn is_condition(value: &Value) -> bool {
    let operators = value.as_object();
    operators.is_some_and(|operators| operators.values().all(Value::is_object))
}
