//! The *properties* of a version: its tags, its retention and its legal hold. They can change while
//! its content stays.
//!
//! A store silently leaves them out of a response if the access key may not read them. So a missing
//! property counts as absent only once an explicit request for that kind has succeeded.

use domain::timestamp::{parse_rfc3339_ms, rfc3339};
use s3_wire::error::Result as Parsed;
use s3_wire::query::{encode, pairs};
use s3_wire::xml::{Element, NAMESPACE, XmlWriter, malformed};

use crate::error::Result;
use crate::remote::Request;

const MODE: &str = "x-amz-object-lock-mode";
pub(crate) const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(crate) const HOLD: &str = "x-amz-object-lock-legal-hold";

/// The header that lets a request remove a retention in the mode `GOVERNANCE`.
pub(crate) const BYPASS: &str = "x-amz-bypass-governance-retention";

/// A kind of property. Its value is one text, which is empty if the version has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The tags, as a sorted query string.
    Tags,
    /// The mode, a space and the date.
    Retention,
    /// The legal hold, as `ON` or empty.
    Hold,
}

/// The value of each kind of property, in the order of the variants of `Kind`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Properties(pub [String; 3]);

/// Whether the source lets a transfer read a kind of property in a bucket, as its first request has
/// shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Allowed,
    Refused,
    /// The source has no such properties.
    Unsupported,
}

impl Properties {
    /// Returns the properties in an entry of a list of MinIO or kvfs.
    pub fn in_list(entry: &Element<'_>) -> Parsed<Option<Self>> {
        let Some(metadata) = entry.child("UserMetadata")? else {
            return Ok(None);
        };
        let value = |name: &str| {
            let found = metadata
                .children
                .iter()
                .find(|field| field.name.eq_ignore_ascii_case(name));
            found.map(|field| &*field.text)
        };
        let tags = tags(pairs(entry.text_of("UserTags")?.unwrap_or_default()));
        Ok(Some(Self([
            tags,
            retention(value(MODE), value(UNTIL))?,
            hold(value(HOLD)),
        ])))
    }

    /// Adds the headers that give these properties to a new object.
    pub fn add_to<'a>(&self, mut request: Request<'a>) -> Result<Request<'a>> {
        let [tags, retention, hold] = &self.0;
        let (mode, until) = retention.split_once(' ').unwrap_or_default();
        for (name, value) in [
            ("x-amz-tagging", &**tags),
            (MODE, mode),
            (UNTIL, until),
            (HOLD, hold),
        ] {
            if !value.is_empty() {
                request = request.header(name, value)?;
            }
        }
        Ok(request)
    }
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Tags, Self::Retention, Self::Hold];

    pub fn name(self) -> &'static str {
        ["tags", "retention", "legal hold"][self as usize]
    }

    /// Returns the word with which a user leaves out this kind of property.
    pub fn skip_word(self) -> &'static str {
        match self {
            Self::Tags => "tags",
            Self::Retention | Self::Hold => "locks",
        }
    }

    /// Returns the subresource, and the root of its document.
    pub fn names(self) -> (&'static str, &'static str) {
        [
            ("tagging", "Tagging"),
            ("retention", "Retention"),
            ("legal-hold", "LegalHold"),
        ][self as usize]
    }

    /// Returns whether two values have the same effect. Retentions are compared in whole seconds,
    /// and one that has ended is the same as none.
    pub fn is_same(self, one: &str, other: &str, now_ms: u64) -> bool {
        let in_force = |value: &str| {
            let (mode, until) = value.split_once(' ')?;
            let until_ms = parse_rfc3339_ms(until).filter(|until_ms| *until_ms > now_ms as i64)?;
            Some((mode.to_string(), until_ms / 1000))
        };
        one == other || self == Self::Retention && in_force(one) == in_force(other)
    }

    pub fn parse(self, root: &Element<'_>) -> Parsed<String> {
        match self {
            Self::Tags => {
                let set = root
                    .child("TagSet")?
                    .into_iter()
                    .flat_map(|set| set.all("Tag"));
                let pair = |tag: &Element<'_>| {
                    let value = tag.text_of("Value")?.unwrap_or_default();
                    Ok((tag.required("Key")?.into(), value.into()))
                };
                Ok(tags(set.map(pair).collect::<Parsed<Vec<_>>>()?))
            }
            Self::Retention => retention(root.text_of("Mode")?, root.text_of("RetainUntilDate")?),
            Self::Hold => Ok(hold(root.text_of("Status")?)),
        }
    }

    pub fn document(self, value: &str) -> String {
        XmlWriter::document(self.names().1, NAMESPACE, |xml| match self {
            Self::Tags => xml.element("TagSet", |xml| {
                for (key, value) in pairs(value) {
                    xml.element("Tag", |xml| {
                        xml.text("Key", String::from_utf8_lossy(&key));
                        xml.text("Value", String::from_utf8_lossy(&value));
                    });
                }
            }),
            Self::Retention => {
                if let Some((mode, until)) = value.split_once(' ') {
                    xml.text("Mode", mode);
                    xml.text("RetainUntilDate", until);
                }
            }
            Self::Hold => xml.text("Status", if value.is_empty() { "OFF" } else { "ON" }),
        })
    }
}

/// Returns the end of a retention, if it is in COMPLIANCE mode and has not ended. Nobody can delete
/// a version before that time.
pub(crate) fn compliance_until(retention: &str, now_ms: u64) -> Option<&str> {
    let has_ended = Kind::Retention.is_same(retention, "", now_ms);
    retention.strip_prefix("COMPLIANCE ").filter(|_| !has_ended)
}

fn tags(pairs: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> String {
    let pairs = pairs
        .into_iter()
        .map(|(key, value)| format!("{}={}", encode(&key), encode(&value)));
    let mut pairs: Vec<String> = pairs.collect();
    pairs.sort();
    pairs.join("&")
}

fn retention(mode: Option<&str>, until: Option<&str>) -> Parsed<String> {
    let Some((mode, until)) = mode.filter(|mode| !mode.is_empty()).zip(until) else {
        return Ok(String::new());
    };
    let until_ms =
        parse_rfc3339_ms(until).ok_or_else(|| malformed(format!("invalid date {until}")))?;
    Ok(format!(
        "{} {}",
        mode.to_ascii_uppercase(),
        rfc3339(until_ms.max(1) as u64)
    ))
}

fn hold(status: Option<&str>) -> String {
    let is_on = status.is_some_and(|status| status.eq_ignore_ascii_case("ON"));
    if is_on { "ON" } else { "" }.into()
}
