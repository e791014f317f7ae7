//! The conditions of a policy statement. Each has an operator, a condition key that names a
//! property of the request, and the expected values.

use std::cmp::Ordering;

use domain::encryption::key_name;
use domain::network::Network;
use domain::timestamp::parse_rfc3339;
use s3_wire::error::Result;
use serde_json::Value;

use super::document::{Effect, strings};
use super::keys::{self, KMS_KEY};
use super::malformed;
use super::template::Template;
use crate::access::arn::{as_number, with_account_number};
use crate::access::{Budget, Values};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    /// The condition key, in its canonical spelling.
    pub key: String,
    operator: Operator,
    /// Whether the operator is negated, as `StringNotEquals` is, so that the condition holds if no
    /// value matches.
    is_negative: bool,
    /// Whether the operator ends in `IfExists`, so that the condition holds if the request has no
    /// value for the key.
    if_exists: bool,
    set: Option<Set>,
    pub expected: Vec<Template>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equals,
    EqualsIgnoreCase,
    Like,
    Address,
    Null,
    Bool,
    /// A numeric comparison, with the orderings of the actual and the expected value that match.
    Number(&'static [Ordering]),
    Date(&'static [Ordering]),
}

/// Says which of a request's values for a key must satisfy the operator, as in `ForAllValues` and
/// `ForAnyValue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Set {
    AnyValue,
    AllValues,
}

impl Condition {
    /// Parses a condition. `key_of` returns the usual spelling of a key, if requests can have it.
    pub fn check(
        name: &str,
        key: &str,
        expected: Value,
        key_of: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self> {
        let (set, rest) = match name.split_once(':') {
            Some(("ForAnyValue", rest)) => (Some(Set::AnyValue), rest),
            Some(("ForAllValues", rest)) => (Some(Set::AllValues), rest),
            _ => (None, name),
        };
        let plain = rest.strip_suffix("IfExists");
        let found = operator(plain.unwrap_or(rest));
        let found = found.filter(|(operator, _)| set.is_none() || *operator != Operator::Null);
        let unknown = || malformed(format!("the operator {name} is not supported"));
        let (operator, is_negative) = found.ok_or_else(unknown)?;
        let unknown = || malformed(keys::problem(key));
        let spelling = key_of(key).ok_or_else(unknown)?;

        let expected = strings(expected);
        let expected = expected.ok_or_else(|| malformed(format!("{key} has no valid value")))?;
        let parse = |value: &String| {
            let wrong = |valid| malformed(format!("{key}: expected {valid}, found {value}"));
            if let Some(valid) = operator.expects(value) {
                return Err(wrong(valid));
            }
            // Requests carry the number of an account, but a policy may give its name, so convert
            // names to numbers.
            let value = match spelling.as_str() {
                _ if operator == Operator::Null => Some(value.clone()),
                "aws:principalaccount" => as_number(value),
                "aws:resourceaccount" | "s3:resourceaccount" if value.starts_with("${") => {
                    Some(value.clone())
                }
                "aws:resourceaccount" | "s3:resourceaccount" => as_number(value),
                KMS_KEY => Some(kms_pattern(value)),
                "aws:principalarn" | "iam:policyarn" => with_account_number(value).map(Into::into),
                _ => Some(value.clone()),
            };
            let value = value.ok_or_else(|| wrong("the name or the number of an account"))?;
            Template::parse(&value, operator == Operator::Like, key_of)
        };
        let expected = expected.iter().map(parse).collect::<Result<_>>()?;
        Ok(Self {
            key: spelling,
            operator,
            is_negative,
            if_exists: plain.is_some(),
            set,
            expected,
        })
    }

    /// Returns whether the operator compares strings.
    pub fn compares_text(&self) -> bool {
        matches!(
            self.operator,
            Operator::Equals | Operator::EqualsIgnoreCase | Operator::Like
        )
    }

    /// Returns whether a request satisfies the condition of a statement with this effect.
    pub fn holds(&self, values: Values<'_>, effect: Effect, budget: &Budget) -> bool {
        let if_missing = self.if_exists
            || self
                .set
                .map_or(self.is_negative, |set| set == Set::AllValues);
        let widely = if self.key == KMS_KEY && self.operator != Operator::Null {
            // A put without the KMS header can still be encrypted with a default key. If the
            // missing header would satisfy an `Allow` or evade a `Deny`, compare that default key
            // instead.
            if_missing == (effect == Effect::Allow)
        } else {
            // Ignore the case of tag names only where that makes the policy stricter. So a `Deny`
            // for the tag `Secret` also applies to `secret`, but an `Allow` does not.
            effect == Effect::Deny && self.needs_a_match()
        };
        let found = values(&self.key, widely);
        // Every request has a source address. If it is unknown, fail closed: a `Deny` applies, and
        // an `Allow` does not.
        if found.is_none() && self.key == "aws:sourceip" {
            return effect == Effect::Deny;
        }
        if self.operator == Operator::Null {
            budget.spend(8 * self.expected.len());
            let is_null = found.is_none().to_string();
            return self
                .expected
                .iter()
                .any(|template| template.text() == is_null);
        }
        let Some(found) = found else {
            return if_missing;
        };

        // A variable without a value matches nothing, unless that would make a negated condition
        // grant access.
        let if_unknown = self.is_negative && effect == Effect::Allow;
        let restricts_access = self.is_negative == (effect == Effect::Allow);
        let hits = |value: &String| {
            let mut expected = self.expected.iter();
            expected.any(|template| {
                template.judge_values(restricts_access, values, budget, &|values| {
                    self.hits(template, value, values, budget)
                        .unwrap_or(if_unknown)
                })
            })
        };
        let satisfies = |value: &String| hits(value) != self.is_negative;
        match self.set {
            None => found.iter().any(hits) != self.is_negative,
            Some(Set::AnyValue) => found.iter().any(satisfies),
            Some(Set::AllValues) => found.iter().all(satisfies),
        }
    }

    /// Returns whether the condition holds only if the request has a matching value.
    pub fn needs_a_match(&self) -> bool {
        !self.is_negative
            && !self.if_exists
            && self.operator != Operator::Null
            && self.set != Some(Set::AllValues)
    }

    /// Returns whether the condition holds exactly for the values that match one of its patterns.
    pub fn is_pattern(&self) -> bool {
        matches!(self.operator, Operator::Equals | Operator::Like) && !self.is_negative
    }

    /// Returns whether only certain users or networks satisfy the condition.
    pub fn limits_callers(&self) -> bool {
        let is_narrow = |expected: &Template| match self.operator {
            Operator::Equals | Operator::EqualsIgnoreCase | Operator::Like => expected.is_exact(),
            Operator::Address => Network::parse(expected.text())
                .is_some_and(|net| net.prefix_len() >= if net.is_ipv4() { 8 } else { 32 }),
            Operator::Null | Operator::Bool | Operator::Number(_) | Operator::Date(_) => false,
        };
        #[rustfmt::skip]
        let keys = [
            "aws:principalaccount", "aws:principalarn", "aws:sourceip", "aws:userid", "aws:username",
        ];
        keys.contains(&self.key.as_str())
            && self.needs_a_match()
            && self.expected.iter().all(is_narrow)
    }

    fn hits(
        &self,
        expected: &Template,
        value: &str,
        values: Values<'_>,
        budget: &Budget,
    ) -> Option<bool> {
        if self.operator != Operator::Like && !budget.spend(expected.steps(value) + value.len()) {
            return Some(false);
        }
        let compare = |parse: fn(&str) -> Option<f64>, results: &[Ordering]| {
            let pair = parse(value).zip(parse(expected.text()));
            pair.is_some_and(|(found, expected)| results.contains(&found.total_cmp(&expected)))
        };
        Some(match self.operator {
            Operator::Equals => expected.filled(values)? == value,
            Operator::EqualsIgnoreCase | Operator::Bool => {
                expected.filled(values)?.eq_ignore_ascii_case(value)
            }
            Operator::Like if self.key == KMS_KEY && expected.text().contains([':', '/']) => {
                let mut spellings = kms_spellings(value, values).into_iter();
                spellings.try_fold(false, |hit, spelling| {
                    Some(hit || expected.matches(&spelling, values, budget)?)
                })?
            }
            Operator::Like => expected.matches(value, values, budget)?,
            Operator::Address => match (Network::parse(expected.text()), value.parse()) {
                (Some(net), Ok(address)) => net.contains(address),
                _ => false,
            },
            Operator::Number(results) => compare(number, results),
            Operator::Date(results) => compare(seconds, results),
            Operator::Null => false,
        })
    }
}

impl Operator {
    /// Returns a description of the valid values, if `value` is not one of them.
    fn expects(self, value: &str) -> Option<&'static str> {
        match self {
            Self::Null | Self::Bool if value != "true" && value != "false" => Some("true or false"),
            Self::Address if Network::parse(value).is_none() => {
                Some("an address such as 10.0.0.0/8")
            }
            Self::Number(_) if number(value).is_none() => Some("a number"),
            Self::Date(_) if seconds(value).is_none() => {
                Some("a date such as 2030-01-01T00:00:00Z")
            }
            _ => None,
        }
    }
}

/// Parses the name of an operator. Also returns whether the name is a negated form, such as
/// `StringNotEquals`.
fn operator(name: &str) -> Option<(Operator, bool)> {
    use Ordering::{Equal, Greater, Less};
    let comparison = |name: &str| -> Option<(&'static [Ordering], bool)> {
        Some(match name {
            "Equals" => (&[Equal], false),
            "NotEquals" => (&[Equal], true),
            "LessThan" => (&[Less], false),
            "LessThanEquals" => (&[Less, Equal], false),
            "GreaterThan" => (&[Greater], false),
            "GreaterThanEquals" => (&[Greater, Equal], false),
            _ => return None,
        })
    };
    if let Some((results, is_negative)) = name.strip_prefix("Numeric").and_then(comparison) {
        return Some((Operator::Number(results), is_negative));
    }
    if let Some((results, is_negative)) = name.strip_prefix("Date").and_then(comparison) {
        return Some((Operator::Date(results), is_negative));
    }
    Some(match name {
        "StringEquals" => (Operator::Equals, false),
        "StringNotEquals" => (Operator::Equals, true),
        "StringEqualsIgnoreCase" => (Operator::EqualsIgnoreCase, false),
        "StringNotEqualsIgnoreCase" => (Operator::EqualsIgnoreCase, true),
        "StringLike" | "ArnLike" | "ArnEquals" => (Operator::Like, false),
        "StringNotLike" | "ArnNotLike" | "ArnNotEquals" => (Operator::Like, true),
        "IpAddress" => (Operator::Address, false),
        "NotIpAddress" => (Operator::Address, true),
        "Null" => (Operator::Null, false),
        "Bool" => (Operator::Bool, false),
        _ => return None,
    })
}

/// Reduces an ARN or alias of a KMS key to the key's name. A pattern for several keys stays an ARN,
/// because its region and account limit which keys it matches.
fn kms_pattern(pattern: &str) -> String {
    // Leave the text from the first variable onwards as it is, because the colon in
    // `${aws:username}` does not separate the fields of an ARN.
    let (start, rest) = pattern.split_at(pattern.find("${").unwrap_or(pattern.len()));
    let last = start.rsplit(':').next().unwrap_or(start);
    let name = key_name(last).trim_start_matches("*/");
    let name = format!("{name}{rest}");
    // Keep `alias/*` as it is. An alias in kvfs is just the key's name, so rewriting that pattern
    // to `key/*` would make it match all keys.
    if name.contains(['*', '?']) && !pattern.ends_with("alias/*") {
        return pattern.replacen("alias/", "key/", 1);
    }
    if name == "*" { pattern.into() } else { name }
}

/// Returns the spellings of a KMS key that the result of `kms_pattern` is compared with.
fn kms_spellings(name: &str, values: Values<'_>) -> [String; 4] {
    let [region, account] = ["aws:requestedregion", "aws:resourceaccount"]
        .map(|key| values(key, false).unwrap_or_default().concat());
    [
        name.into(),
        format!("key/{name}"),
        format!("arn:aws:kms:{name}"),
        format!("arn:aws:kms:{region}:{account}:key/{name}"),
    ]
}

fn number(text: &str) -> Option<f64> {
    // Adding zero turns -0 into 0.
    let number: f64 = text.parse().ok()?;
    number.is_finite().then_some(number + 0.0)
}

/// Parses a time as Unix seconds, a day, or a day with a time.
fn seconds(text: &str) -> Option<f64> {
    number(text).or_else(|| Some(parse_rfc3339(text).or_else(|| spaced_date(text))? as f64))
}

/// Reads `2030-01-01 12:00`, with optional seconds and zone. Without a zone, it is in UTC.
fn spaced_date(text: &str) -> Option<i64> {
    let (day, rest) = text.split_once(' ')?;
    let zone = rest.trim_start_matches(|ch: char| ch.is_ascii_digit() || ":.".contains(ch));
    let time = rest.strip_suffix(zone)?;
    let seconds = if time.matches(':').count() == 1 {
        ":00"
    } else {
        ""
    };
    let zone = match zone.trim_start() {
        "" | "UTC" | "GMT" => "Z",
        zone => zone,
    };
    parse_rfc3339(&format!("{day}T{time}{seconds}{zone}"))
}
