//! Amazon Resource Names (ARNs) of IAM, and the numbers of accounts in them.

use std::borrow::Cow;

use sha2::{Digest, Sha256};

/// The ARN of an IAM resource, such as a user or role: `arn:aws:iam::ACCOUNT:KIND/REST`.
#[derive(Clone, Copy, Debug)]
pub struct Arn<'a> {
    /// The whole ARN.
    pub text: &'a str,
    /// The name or the number of the account.
    pub account: &'a str,
    /// The type of the resource, for example `user`.
    pub kind: &'a str,
    /// The path and the name.
    pub rest: &'a str,
}

impl<'a> Arn<'a> {
    /// Parses an ARN, which must consist of printable ASCII.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (account, resource) = text.strip_prefix("arn:aws:iam::")?.split_once(':')?;
        let (kind, rest) = resource.split_once('/')?;
        let arn = Self {
            text,
            account,
            kind,
            rest,
        };
        let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
        (is_printable && !rest.is_empty()).then_some(arn)
    }

    /// Returns the name without the path.
    pub fn name(&self) -> &'a str {
        self.rest.rsplit('/').next().unwrap_or_default()
    }
}

/// Returns the twelve-digit account number that tools expect in an ARN. Accounts in kvfs only have
/// names, so the number is a hash of the name.
pub fn account_number(name: &str) -> String {
    let digest = Sha256::digest(name);
    let number = digest[..8]
        .iter()
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    // Avoid a leading zero, because YAML and spreadsheets would drop it.
    (100_000_000_000 + number % 900_000_000_000).to_string()
}

/// Returns whether `text` is the name or the number of the account `name`.
pub fn is_account(name: &str, text: &str) -> bool {
    text == name || is_number(text) && text == account_number(name)
}

/// Replaces the account name in an ARN pattern with the account's number. Returns `None` if the
/// account field is empty or is a wildcard pattern for names, such as `team-*`, because neither
/// could match a number.
pub fn with_account_number(pattern: &str) -> Option<Cow<'_, str>> {
    let Some(rest) = pattern.strip_prefix("arn:aws:iam::") else {
        return Some(pattern.into());
    };
    let (account, rest) = rest.split_at(rest.find(':').unwrap_or(rest.len()));
    if account == "aws" || account.starts_with("${") {
        return Some(pattern.into());
    }
    Some(format!("arn:aws:iam::{}{rest}", as_number(account)?).into())
}

/// Converts an account name to its number. A number, or a wildcard pattern of digits, is returned
/// unchanged. Returns `None` for any other text that is not a valid name.
pub fn as_number(account: &str) -> Option<String> {
    let is_pattern = account.contains(['*', '?']);
    if is_pattern
        && account
            .bytes()
            .all(|byte| byte.is_ascii_digit() || b"*?".contains(&byte))
        || is_number(account)
    {
        return Some(account.into());
    }
    domain::secret::is_key_name(account).then(|| account_number(account))
}

/// Returns whether a text has the form of an account's number.
pub fn is_number(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}
