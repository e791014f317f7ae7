//! Amazon Resource Names (ARNs) of IAM, and the numbers of accounts in them.

use std::borrow::Cow;

use sha2::{Digest, Sha256};

/// The name of something in IAM: `arn:aws:iam::ACCOUNT:KIND/REST`.
#[derive(Clone, Copy, Debug)]
pub struct Arn<'a> {
    /// All of it.
    pub text: &'a str,
    /// The name or the number of the account.
    pub account: &'a str,
    /// For example `user`.
    pub kind: &'a str,
    /// The path and the name.
    pub rest: &'a str,
}

impl<'a> Arn<'a> {
    /// Parses an ARN. It has only printable ASCII.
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

/// Returns the twelve digits that tools expect in an ARN. They are a hash of the name.
pub fn account_number(name: &str) -> String {
    let digest = Sha256::digest(name);
    let number = digest[..8]
        .iter()
        .fold(0, |sum, it| sum << 8 | u64::from(*it));
    // Without a leading zero, which YAML and spreadsheets drop.
    (100_000_000_000 + number % 900_000_000_000).to_string()
}

/// Returns whether `text` is the name or the number of the account `name`.
pub fn is_account(name: &str, text: &str) -> bool {
    text == name || is_number(text) && text == account_number(name)
}

/// Returns the pattern of a resource with the number of its account in place of the name. Without
/// an account, it is for any.
pub(super) fn with_account_number(pattern: &str) -> Cow<'_, str> {
    let rest = pattern.strip_prefix("arn:aws:iam::");
    match rest.and_then(|rest| rest.split_once(':')) {
        Some(("", rest)) => format!("arn:aws:iam::*:{rest}").into(),
        Some((name, rest))
            if name != "aws" && !is_number(name) && !name.contains(['*', '?', '$']) =>
        {
            format!("arn:aws:iam::{}:{rest}", account_number(name)).into()
        }
        _ => pattern.into(),
    }
}

fn is_number(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}
