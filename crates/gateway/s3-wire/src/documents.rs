//! The documents in requests.

use super::checksum::{Algorithm, Checksum};
use super::error::{Code, Result, S3Error};
use super::xml::{Element, malformed};

/// Maximum number of keys in one `DeleteObjects`.
pub const MAX_DELETES: usize = 1000;

/// Maximum number of parts of an upload.
pub const MAX_PARTS: usize = 10_000;

/// A version that `DeleteObjects` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The key.
    pub key: String,
    /// The version. `None` deletes the current one.
    pub version: Option<String>,
    /// The object is deleted only if it has this ETag.
    pub etag: Option<String>,
    /// The object is deleted only if it has this length in bytes.
    pub size: Option<u64>,
    /// The object is deleted only if it was written in this Unix second.
    pub modified: Option<i64>,
}

/// Parses the length in a condition. `name` is that of its header or element.
pub fn size(name: &str, text: &str) -> Result<u64> {
    let message = || format!("{name} is {text}; expected a number of bytes.");
    text.parse()
        .map_err(|_| S3Error::new(Code::InvalidArgument, message()))
}

/// Parses the date in a condition, like [`size`]. Returns Unix seconds.
pub fn date(name: &str, text: &str) -> Result<i64> {
    domain::timestamp::parse_http_date(text).ok_or_else(|| {
        let expected = "expected a date such as Fri, 01 Sep 2023 01:01:01 GMT";
        S3Error::new(
            Code::InvalidArgument,
            format!("{name} is {text}; {expected}."),
        )
    })
}

/// Parses the document of `DeleteObjects`. The second value is `true` if the client wants to know
/// only about errors.
pub fn deletions(document: &[u8]) -> Result<(Vec<Deletion>, bool)> {
    let root = Element::parse(document, "Delete")?;
    root.only(&["Object", "Quiet"])?;
    let read = |object: &Element<'_>| {
        object.only(&["Key", "VersionId", "ETag", "Size", "LastModifiedTime"])?;
        let (length, time) = (object.text_of("Size")?, object.text_of("LastModifiedTime")?);
        Ok(Deletion {
            key: object.required("Key")?.to_string(),
            version: object.text_of("VersionId")?.map(str::to_string),
            size: length.map(|text| size("Size", text)).transpose()?,
            modified: time
                .map(|text| date("LastModifiedTime", text))
                .transpose()?,
            etag: object
                .text_of("ETag")?
                .map(|tag| tag.trim_matches('"').to_string()),
        })
    };
    let found = root.all("Object").map(read).collect::<Result<Vec<_>>>()?;
    if !(1..=MAX_DELETES).contains(&found.len()) {
        return Err(malformed(format!(
            "it names {} objects; expected 1 to {MAX_DELETES}",
            found.len()
        )));
    }
    Ok((found, root.flag("Quiet")?))
}

/// A part that a client wants in its object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPart {
    /// Its number, from 1.
    pub number: u16,
    /// Its ETag, without quotes.
    pub etag: String,
    /// Its checksum.
    pub checksum: Option<Checksum>,
}

/// Parses the document of `CompleteMultipartUpload`.
pub fn parts(document: &[u8]) -> Result<Vec<NamedPart>> {
    let root = Element::parse(document, "CompleteMultipartUpload")?;
    root.only(&["Part"])?;
    let mut parts = root.all("Part").map(part).collect::<Result<Vec<_>>>()?;
    if parts.is_empty() || parts.len() > MAX_PARTS {
        return Err(malformed("expected 1 to 10,000 parts"));
    }
    if !parts.is_sorted_by(|one, next| one.number <= next.number) {
        return Err(Code::InvalidPartOrder.into());
    }
    // A client that has sent a part twice may name it twice. The last one counts.
    parts.reverse();
    parts.dedup_by_key(|part| part.number);
    parts.reverse();
    Ok(parts)
}

fn part(part: &Element<'_>) -> Result<NamedPart> {
    let mut checksum = None;
    for child in &part.children {
        match child.name.strip_prefix("Checksum").map(Algorithm::by_name) {
            Some(Some(_)) if checksum.is_some() => {
                let message = "A part has more than one checksum.";
                return Err(S3Error::new(Code::InvalidRequest, message));
            }
            Some(Some(algorithm)) => {
                checksum = Some(Checksum::parse(algorithm, &child.text).ok_or_else(|| {
                    let message = format!("The value of {} is invalid.", child.name);
                    S3Error::new(Code::InvalidRequest, message)
                })?);
            }
            Some(None) => return Err(malformed(format!("{} is not supported", child.name))),
            None => {}
        }
    }
    let number = part.required("PartNumber")?.trim().parse().ok();
    let number = number.filter(|number| (1..=MAX_PARTS).contains(&usize::from(*number)));
    Ok(NamedPart {
        number: number.ok_or_else(|| {
            S3Error::new(
                Code::InvalidArgument,
                "Part numbers are between 1 and 10,000.",
            )
        })?,
        etag: part.required("ETag")?.trim().trim_matches('"').to_string(),
        checksum,
    })
}

/// The document of `CreateBucket`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NewBucket {
    /// The region.
    pub location: Option<String>,
    /// Names and values of tags.
    pub tags: Vec<(String, String)>,
}

/// Parses the document of `CreateBucket`, which may be empty, with at most `most` tags.
pub fn new_bucket(document: &[u8], most: usize) -> Result<NewBucket> {
    if document.trim_ascii().is_empty() {
        return Ok(NewBucket::default());
    }
    let root = Element::parse(document, "CreateBucketConfiguration")?;
    if root.child("Location")?.or(root.child("Bucket")?).is_some() {
        let message = "This store does not support directory buckets (Location and Bucket).";
        return Err(S3Error::new(Code::NotImplemented, message));
    }
    root.only(&["LocationConstraint", "Tags"])?;
    let region = root.text_of("LocationConstraint")?;
    let tags = root.child("Tags")?.map(|set| tag_set(set, most));
    Ok(NewBucket {
        location: region
            .filter(|region| !region.is_empty())
            .map(str::to_string),
        tags: tags.transpose()?.unwrap_or_default(),
    })
}

/// Parses the document of `PutBucketVersioning`. Returns `true` for `Enabled`, and `false` for
/// `Suspended`.
pub fn versioning(document: &[u8]) -> Result<bool> {
    let root = Element::parse(document, "VersioningConfiguration")?;
    root.only(&["Status", "MfaDelete"])?;
    if root
        .text_of("MfaDelete")?
        .is_some_and(|mfa| mfa != "Disabled")
    {
        return Err(S3Error::new(
            Code::NotImplemented,
            "MFA delete is not supported.",
        ));
    }
    match root.text_of("Status")? {
        Some("Enabled") => Ok(true),
        Some("Suspended") => Ok(false),
        _ => Err(Code::IllegalVersioningConfigurationException.into()),
    }
}

/// Parses the document of `PutObjectTagging` or `PutBucketTagging`, with at most `most` tags.
pub fn tags(document: &[u8], most: usize) -> Result<Vec<(String, String)>> {
    let root = Element::parse(document, "Tagging")?;
    root.only(&["TagSet"])?;
    let set = root
        .child("TagSet")?
        .ok_or_else(|| malformed("there is no TagSet"))?;
    tag_set(set, most)
}

fn tag_set(set: &Element<'_>, most: usize) -> Result<Vec<(String, String)>> {
    set.only(&["Tag"])?;
    let read = |tag: &Element<'_>| {
        tag.only(&["Key", "Value"])?;
        Ok((
            tag.required("Key")?.to_string(),
            tag.required("Value")?.to_string(),
        ))
    };
    let tags = set.all("Tag").map(read).collect::<Result<Vec<_>>>()?;
    check_tags(&tags, most)?;
    Ok(tags)
}

/// Parses the header `x-amz-tagging`, which has the form of a query.
pub fn tags_in_header(value: &str, most: usize) -> Result<Vec<(String, String)>> {
    let text = |bytes| String::from_utf8(bytes).map_err(|_| S3Error::from(Code::InvalidTag));
    let pairs = super::query::pairs(value);
    let tags = pairs.map(|(key, value)| Ok((text(key)?, text(value)?)));
    let tags = tags.collect::<Result<Vec<_>>>()?;
    check_tags(&tags, most)?;
    Ok(tags)
}

/// Refuses more than `most` tags, and tags that are too long or have the same key.
pub fn check_tags(tags: &[(String, String)], most: usize) -> Result<()> {
    let invalid = |message: String| Err(S3Error::new(Code::InvalidTag, message));
    if tags.len() > most {
        let message = format!("There are {} tags; at most {most} are allowed.", tags.len());
        return Err(S3Error::new(Code::InvalidTag, message));
    }
    for (at, (key, value)) in tags.iter().enumerate() {
        if !(1..=128).contains(&key.chars().count()) {
            return invalid("The key of a tag must have 1 to 128 characters.".to_string());
        }
        if value.chars().count() > 256 {
            return invalid(format!(
                "The value of the tag {key} has more than 256 characters."
            ));
        }
        if tags[..at].iter().any(|(other, _)| other == key) {
            return invalid(format!("There are two tags with the key {key}."));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code<T>(result: Result<T>) -> Option<Code> {
        result.err().map(|error| error.code)
    }

    #[test]
    fn deletions_are_parsed() {
        let document =
            b"<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>\
            <Object><Key> a&amp;b/</Key><VersionId>v</VersionId></Object>\
            <Object><Key>c</Key><ETag>\"t\"</ETag></Object></Delete>";
        let (found, quiet) = deletions(document).unwrap();
        assert!(quiet);
        let expected = [(" a&b/", Some("v"), None), ("c", None, Some("t"))];
        let expected = expected.map(|(key, version, etag)| Deletion {
            size: None,
            modified: None,
            key: key.into(),
            version: version.map(str::to_string),
            etag: etag.map(str::to_string),
        });
        assert_eq!(found, expected);

        let many = |count| {
            format!(
                "<Delete>{}</Delete>",
                "<Object><Key>k</Key></Object>".repeat(count)
            )
        };
        assert!(deletions(many(1000).as_bytes()).is_ok());
        for bad in [
            many(0),
            many(1001),
            "<Delete><Object/></Delete>".into(),
            "<Delete><Object><Key>k</Key><Age>7</Age></Object></Delete>".into(),
            "<Delete><Quiet>yes</Quiet><Object><Key>k</Key></Object></Delete>".into(),
        ] {
            assert_eq!(
                code(deletions(bad.as_bytes())),
                Some(Code::MalformedXML),
                "{bad}"
            );
        }
    }

    #[test]
    fn parts_are_parsed() {
        let parse = |parts: &str| {
            let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
            super::parts(document.as_bytes())
        };
        let part = |number: &str| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>\"t\"</ETag></Part>")
        };
        let checked = "<Part><ETag>t</ETag><PartNumber>7</PartNumber>\
        <ChecksumCRC32>y/Q5Jg==</ChecksumCRC32></Part>";
        let found = parse(&(part("1") + checked)).unwrap();
        assert_eq!(
            (found[0].number, &*found[0].etag, &found[0].checksum),
            (1, "t", &None)
        );
        assert_eq!((found[1].number, &*found[1].etag), (7, "t"));
        assert_eq!(found[1].checksum.as_ref().unwrap().to_string(), "y/Q5Jg==");
        let twice = part("1") + &part("1").replace("\"t\"", "u");
        assert_eq!(
            (
                parse(&twice).unwrap().len(),
                &*parse(&twice).unwrap()[0].etag
            ),
            (1, "u")
        );

        for (parts, expected) in [
            (String::new(), Code::MalformedXML),
            (
                "<Part><PartNumber>1</PartNumber></Part>".into(),
                Code::MalformedXML,
            ),
            (part("2") + &part("1"), Code::InvalidPartOrder),
            (part("0"), Code::InvalidArgument),
            (part("10001"), Code::InvalidArgument),
            (part("x"), Code::InvalidArgument),
            (checked.replace("y/Q5Jg==", "y"), Code::InvalidRequest),
            (checked.replace("CRC32", "MD4"), Code::MalformedXML),
        ] {
            assert_eq!(code(parse(&parts)), Some(expected), "{parts}");
        }
    }

    #[test]
    fn settings_of_buckets_are_parsed() {
        let location = |document| new_bucket(document, 1).map(|bucket| bucket.location);
        assert_eq!(location(&b""[..]), Ok(None));
        let document = b"<CreateBucketConfiguration><LocationConstraint>eu</LocationConstraint>\
        </CreateBucketConfiguration>";
        assert_eq!(location(document), Ok(Some("eu".into())));
        assert_eq!(code(location(b"<x/>")), Some(Code::MalformedXML));

        let parse = |status: &str| {
            let document = format!("<VersioningConfiguration>{status}</VersioningConfiguration>");
            versioning(document.as_bytes()).map_err(|error| error.code)
        };
        assert_eq!(parse("<Status>Enabled</Status>"), Ok(true));
        assert_eq!(parse("<Status>Suspended</Status>"), Ok(false));
        let illegal = Err(Code::IllegalVersioningConfigurationException);
        assert_eq!(parse(""), illegal);
        assert_eq!(parse("<Status>Off</Status>"), illegal);
        let mfa = "<Status>Enabled</Status><MfaDelete>Enabled</MfaDelete>";
        assert_eq!(parse(mfa), Err(Code::NotImplemented));
    }

    #[test]
    fn tags_are_checked() {
        let document = |tags: &[(&str, &str)]| {
            let tag = |(key, value): &(&str, &str)| {
                format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")
            };
            let tags: String = tags.iter().map(tag).collect();
            format!("<Tagging><TagSet>{tags}</TagSet></Tagging>")
        };
        let long = "k".repeat(129);
        let value = "v".repeat(257);
        let good = [("a", "1"), ("b", "")];
        let expected = good
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .to_vec();
        assert_eq!(tags(document(&good).as_bytes(), 2), Ok(expected.clone()));
        assert_eq!(tags_in_header("a=1&b", 2), Ok(expected));
        for bad in [
            &[("a", ""), ("b", ""), ("c", "")][..],
            &[("a", ""), ("a", "")],
            &[("", "")],
            &[(&long, "")],
            &[("a", &value)],
        ] {
            assert_eq!(
                code(tags(document(bad).as_bytes(), 2)),
                Some(Code::InvalidTag)
            );
        }
        assert_eq!(code(tags_in_header("a=%ff", 2)), Some(Code::InvalidTag));
    }
}
