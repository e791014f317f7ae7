//! Object lock: versions that cannot be deleted for some time.
//!
//! A *retention* protects a version until a date. In the mode `GOVERNANCE`, users with a special
//! permission can remove the protection. In the mode `COMPLIANCE`, it can only be extended. A
//! *legal hold* has no date, and protects a version until it is taken off.
//!
//! A lock protects versions and not keys. So a delete without a version succeeds, and leaves a
//! delete marker in front of the protected version.

use domain::timestamp::parse_rfc3339_ms;
use serde::{Deserialize, Serialize};

use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::{Element, XmlWriter, malformed};

/// The longest default retention: a hundred years, in days.
const MAX_DAYS: u32 = 36_500;

/// Who can remove a retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Users with the permission `s3:BypassGovernanceRetention`.
    Governance,
    /// No user.
    Compliance,
}

impl Mode {
    /// Returns the name in documents and headers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }

    /// Returns the mode with this name.
    pub fn parse(name: &str) -> Result<Self> {
        match name {
            "GOVERNANCE" => Ok(Self::Governance),
            "COMPLIANCE" => Ok(Self::Compliance),
            _ => Err(malformed(format!(
                "invalid mode {name}; expected GOVERNANCE or COMPLIANCE"
            ))),
        }
    }
}

/// The retention of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Who can remove the retention.
    pub mode: Mode,
    /// The end of the retention, in Unix milliseconds.
    pub until_ms: u64,
}

/// The retention of new versions in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultRetention {
    /// Who can remove the retention.
    pub mode: Mode,
    /// The length of the retention. A year counts as 365 days.
    pub days: u32,
    /// Whether the client has specified years.
    pub in_years: bool,
}

/// The object lock configuration of a bucket in which object lock is enabled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLock {
    /// The retention of new versions that have none of their own.
    pub default: Option<DefaultRetention>,
}

/// The protection of a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectLock {
    /// The retention, which may have ended.
    pub retention: Option<Retention>,
    /// Whether there is a legal hold. `None` if there never was one.
    pub legal_hold: Option<bool>,
}

impl ObjectLock {
    /// Fails if the retention may not be replaced by `new`, or removed if `new` is `None`. `bypass`
    /// is `true` if the caller has the permission to override the mode `GOVERNANCE`, and has asked
    /// to do so.
    ///
    /// An earlier date counts as weakening the retention even if the clock says that the retention
    /// has ended, because the clock may be wrong. After the end, only a change of the mode is
    /// accepted. When that change is committed, the metadata leader checks with its monotonic clock
    /// that the retention has really ended.
    pub fn allow_retention(&self, new: Option<Retention>, now_ms: u64, bypass: bool) -> Result<()> {
        let Some(old) = self.retention else {
            return Ok(());
        };
        let is_weaker = new.is_none_or(|new| {
            new.until_ms < old.until_ms || (new.mode != old.mode && old.until_ms > now_ms)
        });
        if is_weaker && !(bypass && old.mode == Mode::Governance) {
            return Err(S3Error::new(
                Code::AccessDenied,
                "The retention can only be extended.",
            ));
        }
        Ok(())
    }
}

impl BucketLock {
    /// Parses the document of `PutObjectLockConfiguration`.
    pub fn parse(document: &[u8]) -> Result<Self> {
        let root = Element::parse(document, "ObjectLockConfiguration")?;
        root.only(&["ObjectLockEnabled", "Rule"])?;
        if root.text_of("ObjectLockEnabled")? != Some("Enabled") {
            return Err(malformed("ObjectLockEnabled must be Enabled"));
        }
        let Some(rule) = root.child("Rule")? else {
            return Ok(Self::default());
        };
        rule.only(&["DefaultRetention"])?;
        let default = rule.child("DefaultRetention")?;
        let default = default.ok_or_else(|| malformed("Rule has no DefaultRetention"))?;
        default.lacks(&["DefaultEventHold"])?;
        default.only(&["Mode", "Days", "Years"])?;
        let (length, in_years) = match (default.text_of("Days")?, default.text_of("Years")?) {
            (Some(days), None) => (days, false),
            (None, Some(years)) => (years, true),
            _ => return Err(malformed("a rule needs either Days or Years")),
        };
        let factor = if in_years { 365 } else { 1 };
        let days = length
            .trim()
            .parse::<u32>()
            .ok()
            .and_then(|length| length.checked_mul(factor));
        let days = days.filter(|days| (1..=MAX_DAYS).contains(days));
        Ok(Self {
            default: Some(DefaultRetention {
                mode: Mode::parse(default.required("Mode")?)?,
                days: days.ok_or(Code::InvalidRetentionPeriod)?,
                in_years,
            }),
        })
    }

    /// Writes the configuration as XML, without the root element.
    pub fn write(&self, xml: &mut XmlWriter) {
        xml.text("ObjectLockEnabled", "Enabled");
        if let Some(default) = &self.default {
            xml.element("Rule", |xml| {
                xml.element("DefaultRetention", |xml| {
                    xml.text("Mode", default.mode.name());
                    if default.in_years {
                        xml.text("Years", default.days / 365);
                    } else {
                        xml.text("Days", default.days);
                    }
                });
            });
        }
    }
}

impl Retention {
    /// An explicit "no retention", for places where `None` would get the bucket's default. It ended
    /// in 1970, and is never shown to clients.
    pub const NONE: Self = Self {
        mode: Mode::Governance,
        until_ms: 1,
    };

    /// Parses the document of `PutObjectRetention`. An empty one removes the retention.
    pub fn parse(document: &[u8]) -> Result<Option<Self>> {
        let root = Element::parse(document, "Retention")?;
        root.lacks(&["EventHold", "EventHoldDuration"])?;
        root.only(&["Mode", "RetainUntilDate"])?;
        if root.child("Mode")?.is_none() && root.child("RetainUntilDate")?.is_none() {
            return Ok(None);
        }
        Self::new(root.required("Mode")?, root.required("RetainUntilDate")?).map(Some)
    }

    /// Fails if the retention has already ended. Such a retention would protect nothing, and would
    /// still replace the bucket's default.
    pub fn must_last(self, now_ms: u64) -> Result<Self> {
        if self.until_ms > now_ms {
            return Ok(self);
        }
        let message = "The retain until date must be in the future.";
        Err(S3Error::new(Code::InvalidArgument, message))
    }

    /// Like [`Self::new`], but its errors name the headers from which the values come.
    pub fn in_headers(mode: &str, until: &str) -> Result<Self> {
        Self::new(mode, until).map_err(|_| {
            let (name, value, expected) = if Mode::parse(mode).is_err() {
                ("x-amz-object-lock-mode", mode, "GOVERNANCE or COMPLIANCE")
            } else {
                let expected = "a date such as 2040-05-01T12:00:00Z";
                ("x-amz-object-lock-retain-until-date", until, expected)
            };
            S3Error::argument(
                name,
                value,
                format!("{name} is {value}; expected {expected}."),
            )
        })
    }

    /// Creates a retention from the name of its mode and its date.
    pub fn new(mode: &str, until: &str) -> Result<Self> {
        let until_ms = parse_rfc3339_ms(until.trim()).and_then(|ms| u64::try_from(ms).ok());
        let expected = "expected one such as 2040-05-01T12:00:00Z";
        Ok(Self {
            mode: Mode::parse(mode)?,
            until_ms: until_ms
                .ok_or_else(|| malformed(format!("invalid date {until}; {expected}")))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLIANCE: Mode = Mode::Compliance;
    const GOVERNANCE: Mode = Mode::Governance;

    fn lock(mode: Mode, until_ms: u64) -> ObjectLock {
        ObjectLock {
            retention: Some(Retention { mode, until_ms }),
            legal_hold: None,
        }
    }

    #[test]
    fn retentions_can_only_be_extended() {
        for (old, mode, until_ms, bypass, expected) in [
            (lock(GOVERNANCE, 20), GOVERNANCE, 30, false, true),
            (lock(GOVERNANCE, 20), GOVERNANCE, 15, false, false),
            (lock(GOVERNANCE, 20), GOVERNANCE, 15, true, true),
            (lock(GOVERNANCE, 20), COMPLIANCE, 20, false, false),
            (lock(GOVERNANCE, 20), COMPLIANCE, 20, true, true),
            (lock(COMPLIANCE, 20), COMPLIANCE, 30, false, true),
            (lock(COMPLIANCE, 20), COMPLIANCE, 15, true, false),
            (lock(COMPLIANCE, 20), GOVERNANCE, 30, true, false),
            (lock(COMPLIANCE, 10), GOVERNANCE, 15, false, true),
            (lock(GOVERNANCE, 10), GOVERNANCE, 5, false, false),
            (ObjectLock::default(), GOVERNANCE, 15, false, true),
        ] {
            let new = Retention { mode, until_ms };
            let found = old.allow_retention(Some(new), 10, bypass).is_ok();
            assert_eq!(found, expected, "{old:?} {new:?} {bypass}");
        }
    }

    #[test]
    fn new_retention_must_end_in_the_future() {
        let retention = lock(COMPLIANCE, 10).retention.unwrap();
        let found = [9, 10, 11].map(|now_ms| retention.must_last(now_ms).is_ok());
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn documents_are_parsed() {
        let parse = |rule: &str| {
            let document = format!(
                "<ObjectLockConfiguration>\
                <ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
            );
            BucketLock::parse(document.as_bytes()).map_err(|error| error.code)
        };
        let rule = |mode: &str, length: &str| {
            format!("<Rule><DefaultRetention><Mode>{mode}</Mode>{length}</DefaultRetention></Rule>")
        };
        assert_eq!(parse(""), Ok(BucketLock::default()));
        for (mode, length, expected) in [
            ("GOVERNANCE", "<Days>2</Days>", Ok(2)),
            ("COMPLIANCE", "<Years>2</Years>", Ok(730)),
            (
                "COMPLIANCE",
                "<Years>101</Years>",
                Err(Code::InvalidRetentionPeriod),
            ),
            (
                "GOVERNANCE",
                "<Days>0</Days>",
                Err(Code::InvalidRetentionPeriod),
            ),
            (
                "GOVERNANCE",
                "<Years>-1</Years>",
                Err(Code::InvalidRetentionPeriod),
            ),
            (
                "GOVERNANCE",
                "<Days>1</Days><Years>1</Years>",
                Err(Code::MalformedXML),
            ),
            ("governance", "<Days>1</Days>", Err(Code::MalformedXML)),
        ] {
            let found = parse(&rule(mode, length));
            let days = found.map(|lock| lock.default.unwrap().days);
            assert_eq!(days, expected, "{mode} {length}");
            if let Ok(lock) = found {
                let document =
                    XmlWriter::document("ObjectLockConfiguration", "", |xml| lock.write(xml));
                assert_eq!(BucketLock::parse(document.as_bytes()), Ok(lock));
            }
        }
        assert!(Retention::new("GOVERNANCE", "2140-01-01T00:00:00Z").is_ok());
        assert!(Retention::new("GOVERNANCE", "tomorrow").is_err());
        assert!(Retention::new("abc", "2140-01-01T00:00:00Z").is_err());
    }
}
