//! The parameters of an IAM or STS request: a form, in the body or the query.
//!
//! Each parameter is marked when it is read. A request is refused if its action has not read one of
//! its parameters. Such a parameter, for example `PermissionsBoundary`, may ask for a limit that
//! would not be enforced.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use api::query;

use s3_wire::error::{Code, Result, S3Error};

/// Maximum number of parameters. They are parsed before the caller is known, and a short one takes
/// far more memory than its text. A simulation of a policy needs the most, a few hundred.
const MAX_PARAMETERS: usize = 1000;

/// Decoded names and values, and whether each was read.
pub struct Parameters(BTreeMap<String, (String, AtomicBool)>);

impl Parameters {
    /// Parses `Action=GetUser&UserName=ann`.
    pub fn parse(form: &[u8]) -> Result<Self> {
        let not_text = || invalid("The parameters are not UTF-8.".into());
        let decode = |text: &str| String::from_utf8(query::decode(text)).map_err(|_| not_text());
        let mut all = BTreeMap::new();
        let form = std::str::from_utf8(form).map_err(|_| not_text())?;
        for (name, value) in query::raw_pairs(form) {
            if all.len() == MAX_PARAMETERS {
                return Err(invalid(format!(
                    "The request has more than {MAX_PARAMETERS} parameters."
                )));
            }
            let name = decode(name)?;
            let is_general = name == "Version" || name.to_ascii_lowercase().starts_with("x-amz-");
            let entry = (decode(value)?, AtomicBool::new(is_general));
            if all.insert(name.clone(), entry).is_some() {
                return Err(invalid(format!(
                    "The parameter {} appears twice.",
                    shown(&name)
                )));
            }
        }
        Ok(Self(all))
    }

    /// Returns all values, without marking them as read.
    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(|(value, _)| value.as_str())
    }

    /// Returns a value, which may be empty.
    pub fn raw(&self, name: &str) -> Option<&str> {
        let (value, is_read) = self.0.get(name)?;
        is_read.store(true, Ordering::Relaxed);
        Some(value)
    }

    /// Returns a value that is not empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    /// Returns a value. Fails if it is missing or empty.
    pub fn required(&self, name: &str) -> Result<&str> {
        let missing = || invalid(format!("The parameter {name} is missing."));
        self.get(name).ok_or_else(missing)
    }

    /// Returns the required parameter `name`, whose value must be a valid IAM name of at most
    /// `most` characters.
    pub fn name(&self, name: &str, most: usize) -> Result<&str> {
        let value = self.required(name)?;
        if value.len() > most || !value.chars().all(is_in_names) {
            return Err(invalid(format!(
                "{name} is {}; expected 1 to {most} letters, digits or characters of +=,.@_-",
                shown(value)
            )));
        }
        Ok(value)
    }

    /// Returns a path such as `/staff/`.
    pub fn path(&self, name: &str) -> Result<Option<&str>> {
        let is_allowed = |character: char| character == '/' || is_in_names(character);
        let is_valid = |path: &str| {
            path.len() <= 512
                && path.starts_with('/')
                && path.ends_with('/')
                && path.chars().all(is_allowed)
        };
        match self.get(name) {
            Some(path) if !is_valid(path) => Err(invalid(format!(
                "{name} is {}; expected a path such as /staff/, of at most 512 characters",
                shown(path)
            ))),
            path => Ok(path),
        }
    }

    /// Returns the parameter `Description`, which may be empty.
    pub fn description(&self) -> Result<Option<&str>> {
        match self.raw("Description") {
            Some(text) if !is_text(text, 1000) => Err(invalid(
                "Description has more than 1000 characters, or a control character.".into(),
            )),
            text => Ok(text),
        }
    }

    /// Returns a whole number in a range.
    pub fn number(&self, name: &str, range: RangeInclusive<u64>) -> Result<Option<u64>> {
        let parse = |value: &str| {
            let number = value.parse().ok().filter(|number| range.contains(number));
            let (least, most) = (range.start(), range.end());
            let message = || format!("{name} is {}; expected {least} to {most}.", shown(value));
            number.ok_or_else(|| invalid(message()))
        };
        self.get(name).map(parse).transpose()
    }

    /// Returns a truth value, or `false` if there is none.
    pub fn flag(&self, name: &str) -> Result<bool> {
        Ok(self.choice(name, &["false", "true"])? == Some("true"))
    }

    /// Returns a value. Fails if it is not one of `choices`.
    pub fn choice(&self, name: &str, choices: &[&str]) -> Result<Option<&str>> {
        match self.get(name) {
            Some(value) if !choices.contains(&value) => {
                let (value, choices) = (shown(value), choices.join(" or "));
                Err(invalid(format!("{name} is {value}; expected {choices}.")))
            }
            value => Ok(value),
        }
    }

    /// Returns the values of `NAME.member.1FIELD`, `NAME.member.2FIELD` and so on.
    pub fn list(&self, name: &str, field: &str) -> Vec<&str> {
        let member = |nth: usize| self.raw(&format!("{name}.member.{nth}{field}"));
        (1..).map_while(member).collect()
    }

    /// Fails if a parameter with a value was not read.
    pub fn check_all_read(&self) -> Result<()> {
        let mut all = self.0.iter();
        match all
            .find(|(_, (value, is_read))| !value.is_empty() && !is_read.load(Ordering::Relaxed))
        {
            None => Ok(()),
            Some((name, _)) => Err(invalid(format!(
                "This store does not support the parameter {} here.",
                shown(name)
            ))),
        }
    }
}

/// Returns whether a character can be in a name.
pub fn is_in_names(character: char) -> bool {
    character.is_ascii_alphanumeric() || "+=,.@_-".contains(character)
}

/// Returns whether a text has at most `most` characters, and XML can contain all of them.
pub(super) fn is_text(text: &str, most: usize) -> bool {
    text.chars().count() <= most
        && !text.contains(|character: char| character.is_control() && !"\t\n\r".contains(character))
}

/// Returns the beginning of a client's text in quotes, for a message.
pub fn shown(text: &str) -> String {
    format!("{:?}", text.chars().take(200).collect::<String>())
}

/// Returns the error for an invalid parameter.
pub fn invalid(message: String) -> S3Error {
    S3Error::new(Code::ValidationError, message)
}
