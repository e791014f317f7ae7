//! A policy as it is sent, before its meaning is checked.

use std::fmt;
use std::marker::PhantomData;

use s3_wire::error::Result;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::malformed;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub(super) struct Document {
    pub version: Option<String>,
    /// MinIO exports this field as `ID`.
    #[serde(rename = "Id", alias = "ID")]
    _id: Option<String>,
    pub statement: OneOrMore<RawStatement>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub(super) struct RawStatement {
    pub sid: Option<String>,
    pub effect: Effect,
    pub principal: Option<RawPrincipal>,
    pub action: Option<OneOrMore<String>>,
    pub not_action: Option<OneOrMore<String>>,
    pub resource: Option<OneOrMore<String>>,
    pub not_resource: Option<OneOrMore<String>>,
    #[serde(default)]
    pub condition: Pairs<Pairs<Value>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum RawPrincipal {
    All(String),
    Named(Pairs<Value>),
}

/// The names and values of a JSON object, whose parsing fails if a name appears twice. Ordinary
/// parsers keep only the last value of such a name. A condition could be lost that way, and the
/// policy would allow more than its author wanted.
pub(super) struct Pairs<T>(pub Vec<(String, T)>);

impl<T> Default for Pairs<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Pairs<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_map(PairsVisitor(PhantomData))
    }
}

struct PairsVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for PairsVisitor<T> {
    type Value = Pairs<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Pairs<T>, A::Error> {
        let mut pairs: Vec<(String, T)> = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, T>()? {
            if pairs.iter().any(|(known, _)| *known == name) {
                return Err(A::Error::custom(format!("{name} appears twice")));
            }
            pairs.push((name, value));
        }
        Ok(Pairs(pairs))
    }
}

/// A list with one element may be written without brackets.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum OneOrMore<T> {
    One(T),
    More(Vec<T>),
}

impl<T> OneOrMore<T> {
    /// Returns the elements. Fails for an empty list, because its statement would never apply.
    pub fn into_vec(self) -> Result<Vec<T>> {
        match self {
            Self::One(one) => Ok(vec![one]),
            Self::More(more) if more.is_empty() => Err(malformed("a list is empty".to_string())),
            Self::More(more) => Ok(more),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Effect {
    Allow,
    Deny,
}

/// Returns the list of a field such as `Action` or of its negation such as `NotAction`, and `true`
/// for the negation.
pub(super) fn either(
    name: &str,
    plain: Option<OneOrMore<String>>,
    negated: Option<OneOrMore<String>>,
) -> Result<Option<(Vec<String>, bool)>> {
    match (plain, negated) {
        (None, None) => Ok(None),
        (Some(list), None) => Ok(Some((list.into_vec()?, false))),
        (None, Some(list)) => Ok(Some((list.into_vec()?, true))),
        (Some(_), Some(_)) => Err(malformed(format!(
            "a statement has both {name} and Not{name}"
        ))),
    }
}

/// Returns the text of one value or of a list, which must not be empty.
pub(super) fn strings(value: Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) => Some(vec![text]),
        Value::Bool(flag) => Some(vec![flag.to_string()]),
        Value::Number(number) => Some(vec![number.to_string()]),
        Value::Array(values) if !values.is_empty() => {
            let texts = values
                .into_iter()
                .map(strings)
                .collect::<Option<Vec<_>>>()?;
            Some(texts.concat())
        }
        Value::Array(_) | Value::Null | Value::Object(_) => None,
    }
}
