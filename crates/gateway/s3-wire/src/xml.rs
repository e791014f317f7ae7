//! Reads and writes XML documents.
//!
//! A request document becomes a tree of [`Element`]s that borrow from it. Documents come from
//! the network, so their depth and the number of their elements are limited, and they cannot define
//! entities: a short document could otherwise expand to gigabytes.

use std::borrow::Cow;
use std::fmt::{self, Display, Write};

use quick_xml::Reader;
use quick_xml::escape::{EscapeError, ParseCharRefError, resolve_xml_entity};
use quick_xml::events::{BytesRef, BytesStart, Event};

use super::error::{Code, Result, S3Error};

/// The namespace of S3 documents.
pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Maximum nesting depth. The deepest S3 documents are lifecycle configurations, with 6 levels.
const MAX_DEPTH: usize = 8;

/// Maximum number of elements. The largest document completes an upload of 10,000 parts, with up to
/// 9 elements for each.
const MAX_ELEMENTS: usize = 100_000;

/// Maximum number of attributes of an element. S3 documents have up to three. The limit is needed
/// because the reader's check for duplicates takes quadratic time.
const MAX_ATTRIBUTES: usize = 16;

/// The elements whose text is trimmed. They contain a keyword, a number, a date or an id, which
/// people may put on a line of its own. All other text is exact, because a key or a prefix can
/// begin or end with any character.
#[rustfmt::skip]
const WORDS: [&str; 16] = [
    "Days", "ETag", "EmailAddress", "LastModifiedTime", "LocationConstraint", "MfaDelete", "Mode",
    "ObjectLockEnabled", "ObjectOwnership", "Permission", "RetainUntilDate", "Size", "Status",
    "URI", "VersionId", "Years",
];

/// Alternative names that are accepted for root elements. Some SDKs write the name of the type or
/// of the member in their API model.
const ALIASES: [(&str, &str); 9] = [
    ("BucketLifecycleConfiguration", "LifecycleConfiguration"),
    ("CompleteMultipartUploadRequest", "CompleteMultipartUpload"),
    ("CompletedMultipartUpload", "CompleteMultipartUpload"),
    ("CreateBucketConstraint", "CreateBucketConfiguration"),
    ("GetBucketVersioningResponse", "VersioningConfiguration"),
    ("MultipartUpload", "CompleteMultipartUpload"),
    ("ObjectLockLegalHold", "LegalHold"),
    ("ObjectLockRetention", "Retention"),
    ("PublicAccessBlock", "PublicAccessBlockConfiguration"),
];

/// An element of a request document.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Element<'a> {
    /// Its name, without a namespace prefix.
    pub name: String,
    /// Its text. White space around it is only removed from keywords, numbers, dates and ids.
    pub text: Cow<'a, str>,
    /// The attribute `xsi:type`, which only grantees of an ACL have.
    pub kind: Option<String>,
    /// The elements in it, in order.
    pub children: Vec<Element<'a>>,
}

impl<'a> Element<'a> {
    /// Parses a document whose root must have the name `root`.
    pub fn parse(document: &'a [u8], root: &str) -> Result<Self> {
        let text = std::str::from_utf8(document).map_err(|_| malformed("it is not UTF-8"))?;
        if text.contains('\0') {
            return Err(malformed("it contains a zero byte"));
        }
        let element = parse(text.strip_prefix('\u{feff}').unwrap_or(text))?;
        if element.name == root || ALIASES.contains(&(&element.name, root)) {
            Ok(element)
        } else {
            Err(malformed(format!(
                "expected the element {root}, found {}",
                element.name
            )))
        }
    }

    /// Returns the only child with this name, or `None` if there is none.
    pub fn child(&self, name: &str) -> Result<Option<&Element<'a>>> {
        let mut found = self.all(name);
        let first = found.next();
        match found.next() {
            None => Ok(first),
            Some(_) => Err(malformed(format!("{} has more than one {name}", self.name))),
        }
    }

    /// Returns the text of the only child with this name, or `None` if there is none.
    pub fn text_of(&self, name: &str) -> Result<Option<&str>> {
        let Some(child) = self.child(name)? else {
            return Ok(None);
        };
        match child.children.first() {
            None => Ok(Some(&child.text)),
            Some(inner) => Err(malformed(format!(
                "{name} contains {}; expected text",
                inner.name
            ))),
        }
    }

    /// Returns the text of the only child with this name. It must exist.
    pub fn required(&self, name: &str) -> Result<&str> {
        self.text_of(name)?
            .ok_or_else(|| malformed(format!("{} has no {name}", self.name)))
    }

    /// Returns all children with this name.
    pub fn all<'s>(&'s self, name: &str) -> impl Iterator<Item = &'s Element<'a>> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the boolean value of the only child with this name, or `false` if there is none.
    pub fn flag(&self, name: &str) -> Result<bool> {
        match self.text_of(name)?.map(str::trim) {
            None => Ok(false),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(other) => Err(malformed(format!(
                "{name} is {other}; expected true or false"
            ))),
        }
    }

    /// Refuses children that are valid in AWS and ask for a feature that this store lacks.
    pub fn lacks(&self, names: &[&str]) -> Result<()> {
        match names.iter().find(|name| self.all(name).next().is_some()) {
            None => Ok(()),
            Some(name) => Err(S3Error::new(
                Code::NotImplemented,
                format!("This store does not support {name} in {}.", self.name),
            )),
        }
    }

    /// Refuses text, and children with other names. Otherwise, a setting that is not supported
    /// would be ignored, and the client would believe that it is in effect.
    pub fn only(&self, names: &[&str]) -> Result<()> {
        if !self.text.trim().is_empty() {
            let (name, names) = (&self.name, names.join(", "));
            return Err(malformed(format!("{name} contains text; expected {names}")));
        }
        match self
            .children
            .iter()
            .find(|child| !names.contains(&child.name.as_str()))
        {
            None => Ok(()),
            Some(other) => Err(malformed(format!(
                "{} contains {}; expected {}",
                self.name,
                other.name,
                names.join(", ")
            ))),
        }
    }
}

/// Creates the error for a document that is not as expected.
pub fn malformed(what: impl Display) -> S3Error {
    S3Error::new(
        Code::MalformedXML,
        format!("The document is malformed: {what}."),
    )
}

impl<'a> Element<'a> {
    fn add(&mut self, more: Cow<'a, str>) {
        if self.text.is_empty() {
            self.text = more;
        } else {
            self.text.to_mut().push_str(&more);
        }
    }

    /// Finishes an element. If it is a checksum or one of `WORDS`, the white space around its text
    /// is removed.
    fn end(mut self) -> Self {
        if WORDS.contains(&self.name.as_str()) || self.name.starts_with("Checksum") {
            self.text = match self.text {
                Cow::Borrowed(text) => Cow::Borrowed(text.trim_ascii()),
                Cow::Owned(text) => Cow::Owned(text.trim_ascii().to_string()),
            };
        }
        self
    }
}

fn parse(text: &str) -> Result<Element<'_>> {
    let mut reader = Reader::from_str(text);
    reader.config_mut().expand_empty_elements = true;
    // The stack of open elements. The first entry is a placeholder that collects whatever is
    // outside of the root.
    let mut open = vec![Element::default()];
    let mut elements = 0;
    loop {
        let event = reader.read_event();
        let event = event.map_err(|error| broken(text, reader.error_position(), &error))?;
        let depth = open.len();
        let Some(current) = open.last_mut() else {
            return Err(malformed("an element ends twice"));
        };
        match event {
            Event::Start(start) => {
                elements += 1;
                if depth > MAX_DEPTH || elements > MAX_ELEMENTS {
                    return Err(malformed("it has too many elements"));
                }
                open.push(begin(&start)?);
            }
            Event::End(_) => {
                let ended = open.pop().unwrap_or_default().end();
                let Some(parent) = open.last_mut() else {
                    return Err(malformed("an element ends twice"));
                };
                parent.children.push(ended);
            }
            Event::Text(part) => current.add(part.xml10_content()),
            Event::CData(part) => current.add(part.xml10_content()),
            Event::GeneralRef(reference) => current.add(resolve(&reference)?),
            Event::DocType(_) => return Err(malformed("it contains a document type")),
            Event::Eof => break,
            Event::Decl(_) | Event::Comment(_) | Event::PI(_) | Event::Empty(_) => {}
        }
    }

    let (Some(mut outside), true) = (open.pop(), open.is_empty()) else {
        return Err(malformed("it ends too early"));
    };
    match (outside.children.pop(), outside.children.is_empty()) {
        (Some(root), true) if outside.text.trim().is_empty() => Ok(root),
        _ => Err(malformed("expected exactly one element")),
    }
}

/// Describes an error of the reader, which it has found at the byte `position` of `text`.
fn broken(text: &str, position: u64, error: &quick_xml::Error) -> S3Error {
    use quick_xml::errors::IllFormedError::*;
    let before = text.bytes().take(position as usize);
    let line = 1 + before.filter(|byte| *byte == b'\n').count();
    let what = match error {
        quick_xml::Error::IllFormed(MismatchedEndTag { expected, found }) => {
            format!("expected </{expected}>, found </{found}>")
        }
        quick_xml::Error::IllFormed(UnmatchedEndTag(name)) => format!("</{name}> ends nothing"),
        quick_xml::Error::IllFormed(UnclosedReference) => "write & as &amp;".into(),
        _ => "a tag or a comment is incomplete".into(),
    };
    malformed(format!("{what}, in line {line}"))
}

fn begin<'a>(start: &BytesStart<'_>) -> Result<Element<'a>> {
    let mut element = Element {
        name: start.local_name().into_inner().to_owned(),
        ..Element::default()
    };
    for (at, attribute) in start.attributes().enumerate() {
        if at == MAX_ATTRIBUTES {
            return Err(malformed("an element has too many attributes"));
        }
        let attribute = attribute.map_err(|_| {
            let name = &element.name;
            malformed(format!(
                "an attribute of {name} has no quotes, or appears twice"
            ))
        })?;
        if attribute.key.local_name().into_inner() == "type" {
            element.kind = Some(attribute.value.into_owned());
        }
    }
    Ok(element)
}

/// Returns the character of `&#10;` or `&amp;`. No other entities exist.
fn resolve(reference: &BytesRef<'_>) -> Result<Cow<'static, str>> {
    let character = match reference.resolve_char_ref() {
        // XML does not allow U+FFFE and U+FFFF, but a key can contain them.
        Err(quick_xml::Error::Escape(EscapeError::InvalidCharRef(
            ParseCharRefError::IllegalCharacter(code @ 0xfffe..=0xffff),
        ))) => char::from_u32(code),
        // Any other invalid number is reported as an unknown entity below.
        resolved => resolved.ok().flatten(),
    };
    if let Some(character) = character {
        return Ok(character.to_string().into());
    }
    let name: &str = reference;
    match resolve_xml_entity(name) {
        Some(text) => Ok(text.into()),
        None => Err(malformed(format!("unknown entity &{name};"))),
    }
}

/// Writes a document.
pub struct XmlWriter {
    out: String,
}

impl XmlWriter {
    /// Writes a document with one root element. `namespace` may be empty.
    pub fn document(root: &str, namespace: &str, content: impl FnOnce(&mut Self)) -> String {
        let mut writer = Self {
            out: String::with_capacity(1024),
        };
        writer
            .out
            .push_str("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
        let attributes = match namespace {
            "" => String::new(),
            _ => format!(" xmlns=\"{namespace}\""),
        };
        writer.element_with(root, &attributes, content);
        writer.out
    }

    /// Writes an element that contains others.
    pub fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.element_with(name, "", content);
    }

    /// Writes an element with attributes. They are written as they are, after the name.
    pub fn element_with(&mut self, name: &str, attributes: &str, content: impl FnOnce(&mut Self)) {
        self.out.extend(["<", name, attributes, ">"]);
        content(self);
        self.out.extend(["</", name, ">"]);
    }

    /// Writes an element that contains text.
    pub fn text(&mut self, name: &str, value: impl Display) {
        self.element(name, |xml| xml.content(value));
    }

    /// Writes the text of the current element.
    pub fn content(&mut self, value: impl Display) {
        // Writing to a string cannot fail.
        write!(Escaped(&mut self.out), "{value}").ok();
    }
}

/// Replaces the characters that have a meaning in XML.
///
/// Keys can contain control characters, which XML 1.0 does not allow at all. They become character
/// references, as in AWS. Clients that need an exact key request `encoding-type=url`.
struct Escaped<'a>(&'a mut String);

impl fmt::Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            match character {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                // No XML parser accepts `&#0;`, so a single such key would make the whole list
                // unreadable.
                '\0' => self.0.push(char::REPLACEMENT_CHARACTER),
                _ if character.is_control() => write!(self.0, "&#{};", u32::from(character))?,
                _ => self.0.push(character),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_become_trees() {
        let text = "<?xml version=\"1.0\"?>\n<a xmlns=\"urn:x\">\n  <b>x &amp; &#121;</b>\n\
                    <n:c xsi:type=\"Group\"><![CDATA[<z>]]></n:c><d/></a>";
        let root = Element::parse(text.as_bytes(), "a").unwrap();
        assert_eq!(root.required("b").unwrap(), "x & y");
        assert_eq!(root.required("c").unwrap(), "<z>");
        assert_eq!(root.children[1].kind.as_deref(), Some("Group"));
        assert_eq!(root.text_of("d").unwrap(), Some(""));
        assert_eq!(root.text_of("e").unwrap(), None);
        assert!(root.required("e").is_err());
        assert!(root.only(&["b", "c", "d"]).is_ok());
        assert!(root.only(&["b"]).is_err());
    }

    #[test]
    fn only_words_lose_their_white_space() {
        for (name, text, expected) in [
            ("Key", " ", " "),
            ("Key", "report\t", "report\t"),
            ("Key", "\n&#10;x\n", "\n\nx\n"),
            (
                "Key",
                "a\r\nb\rc&#13;\u{85}\u{2028}",
                "a\nb\nc\r\u{85}\u{2028}",
            ),
            (
                "Key",
                "&#xFFFE;&#65535;\u{ffff}",
                "\u{fffe}\u{ffff}\u{ffff}",
            ),
            ("Prefix", "\t", "\t"),
            ("Value", "<![CDATA[\n]]>\n", "\n\n"),
            ("Status", "\n  Enabled\n", "Enabled"),
            ("ChecksumCRC32", "\n\tAAAA&#61;\n", "AAAA="),
        ] {
            let document = format!("<a><{name}>{text}</{name}></a>");
            let root = Element::parse(document.as_bytes(), "a").unwrap();
            assert_eq!(root.required(name).unwrap(), expected, "{document}");
        }
    }

    #[test]
    fn other_documents_are_refused() {
        let deep = "<a>".repeat(9) + &"</a>".repeat(9);
        let wide = format!("<a>{}</a>", "<b/>".repeat(MAX_ELEMENTS));
        let entity = "<!DOCTYPE a [<!ENTITY x \"xxx\">]><a>&x;</a>";
        let attributes = (0..=MAX_ATTRIBUTES).map(|at| format!("b{at}=''"));
        let attributes = format!("<a {}/>", attributes.collect::<Vec<_>>().join(" "));
        let documents = [
            &attributes,
            "",
            "x",
            "<a>",
            "</a>",
            "<a></b>",
            "<b/>",
            "<a/><a/>",
            "<a/>x",
            "<a>&x;</a>",
            "<a>&#0;</a>",
            "<a>&#xD800;</a>",
            entity,
            &deep,
            &wide,
        ];
        for document in documents {
            let parsed = Element::parse(document.as_bytes(), "a");
            let code = parsed.map(|_| ()).map_err(|error| error.code);
            let start: String = document.chars().take(60).collect();
            assert_eq!(code, Err(Code::MalformedXML), "{start}");
        }
        assert!(Element::parse(b"<a>\xff</a>", "a").is_err());
        assert!(Element::parse(b"<a>\0</a>", "a").is_err());
    }

    #[test]
    fn repeated_elements_are_an_error_if_one_is_expected() {
        let root = Element::parse(b"<a><b>1</b><b>2</b></a>", "a").unwrap();
        assert!(root.text_of("b").is_err());
        assert_eq!(root.all("b").count(), 2);
    }

    #[test]
    fn written_documents_can_be_read() {
        let key = "a<b>&\"c\"\u{1}\u{a0}ü\n";
        let text = XmlWriter::document("List", NAMESPACE, |xml| {
            xml.element("Contents", |xml| xml.text("Key", key));
            xml.text("MaxKeys", 7);
        });
        assert!(text.contains("&#1;"), "{text}");
        let zero = XmlWriter::document("Key", "", |xml| xml.content("a\0"));
        assert!(zero.contains("a\u{fffd}"), "{zero}");
        let root = Element::parse(text.as_bytes(), "List");
        // Other parsers may refuse control characters, but ours must read what our writer writes.
        let root = root.unwrap();
        assert_eq!(root.children[0].required("Key").unwrap(), key);
        assert_eq!(root.required("MaxKeys").unwrap(), "7");
    }
}
