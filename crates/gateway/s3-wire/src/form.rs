//! Uploads from the form of a web page.
//!
//! A browser sends the fields of a form and the file in one body, with a *boundary* between them.
//! The fields come first, and the file can be large. So the decoder collects the fields, and then
//! passes on the bytes of the file as they arrive. It holds back at most the length of a boundary,
//! because a boundary can be split between two reads from the network.
//!
//! Source: RFC 7578.

use std::collections::HashSet;

use bytes::{Bytes, BytesMut};
use domain::ObjectKey;
use memchr::memmem;
use percent_encoding::percent_decode_str;

use super::error::{Code, Result, S3Error};

/// Maximum number of bytes in front of the file. A policy can have 20 KiB.
const MAX_FIELDS: usize = 64 << 10;

/// The longest boundary that the RFC allows.
const MAX_BOUNDARY: usize = 70;

/// The fields of a form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// Names in lower case, and values.
    pub values: Vec<(String, String)>,
    /// The name of the file on the computer of the user, without its directory.
    pub file_name: String,
}

impl Fields {
    /// Returns the value of a field.
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut values = self.values.iter();
        values
            .find(|(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }

    /// Replaces `${filename}` in all fields.
    pub fn fill_in_file_name(&mut self) -> Result<()> {
        const MARK: &str = "${filename}";
        let mut added = 0;
        for (name, value) in &mut self.values {
            // Limit the growth, because repeated placeholders could expand a short form to a huge
            // one.
            added += value.matches(MARK).count() * self.file_name.len();
            if added > MAX_FIELDS {
                return Err(Code::MaxMessageLengthExceeded.into());
            }
            *value = value.replace(MARK, &self.file_name);
            if name == "key" && value.len() > ObjectKey::MAX_BYTES {
                return Err(S3Error::long_key(value.len()));
            }
        }
        Ok(())
    }
}

/// Splits the body of a form.
pub struct FormDecoder {
    /// The bytes in front of each part: a line break, two dashes and the boundary.
    delimiter: Vec<u8>,
    buffer: BytesMut,
    /// Length of the fields that were decoded, with everything around them.
    decoded: usize,
    /// The names of these fields.
    seen: HashSet<String>,
    /// The name of the field whose value has not ended yet.
    open: Option<String>,
    /// How many bytes at the start of the buffer were already searched without success. They are
    /// not searched again, because a client that sends single bytes could otherwise cause quadratic
    /// work before its signature is known.
    searched: usize,
    state: FormState,
}

enum FormState {
    Fields(Fields),
    File,
    End,
}

impl FormDecoder {
    /// Starts with the value of `Content-Type`.
    pub fn new(content_type: &str) -> Result<Self> {
        let media = content_type.split(';').next().unwrap_or_default().trim();
        let is_form = media.eq_ignore_ascii_case("multipart/form-data");
        let boundary = parameter(content_type, "boundary").filter(|_| is_form);
        let boundary = boundary.filter(|text| (1..=MAX_BOUNDARY).contains(&text.len()));
        let boundary = boundary.ok_or_else(|| malformed("expected multipart/form-data"))?;
        Ok(Self {
            delimiter: format!("\r\n--{boundary}").into_bytes(),
            // The first boundary has no line break in front of it.
            buffer: BytesMut::from(&b"\r\n"[..]),
            decoded: 0,
            seen: HashSet::new(),
            open: None,
            searched: 0,
            state: FormState::Fields(Fields::default()),
        })
    }

    /// Adds bytes of the body.
    pub fn push(&mut self, bytes: &[u8]) {
        // Everything after the file is ignored.
        if !matches!(self.state, FormState::End) {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// Returns the fields as soon as the file begins. Call it after each [`Self::push`] until then.
    pub fn fields(&mut self) -> Result<Option<Fields>> {
        let FormState::Fields(fields) = &mut self.state else {
            return Ok(None);
        };
        if self.decoded == 0 {
            // Text in front of the first boundary has no meaning.
            let Some(start) = find_after(&self.buffer, &self.delimiter, self.searched) else {
                self.searched = self.buffer.len();
                return within_limit(self.searched).map(|()| None);
            };
            drop(self.buffer.split_to(start));
            self.decoded = start + 1;
            self.searched = 0;
        }
        loop {
            // The headers of a part end with an empty line, and its value ends with the next
            // boundary.
            let end = match &self.open {
                None => head_end(&self.buffer, &self.delimiter, self.searched)?,
                Some(_) => find_after(&self.buffer, &self.delimiter, self.searched),
            };
            let Some(end) = end else {
                self.searched = self.buffer.len();
                break;
            };
            let part = self.buffer.split_to(end);
            self.searched = 0;
            self.decoded += end;
            within_limit(self.decoded)?;
            if let Some(name) = self.open.take() {
                let value = String::from_utf8(part.to_vec());
                let value = value.map_err(|_| malformed(&format!("{name} is not UTF-8")))?;
                fields.values.push((name, value));
                continue;
            }

            let head = String::from_utf8_lossy(&part[self.delimiter.len()..]);
            let (name, file_name) = names(&head)?;
            if name == "file" {
                fields.file_name = file_name;
                let fields = std::mem::take(fields);
                self.state = FormState::File;
                return Ok(Some(fields));
            }
            // Refuse a duplicate field. Otherwise, the form's policy could be checked against one
            // value while the other value is used.
            if !self.seen.insert(name.clone()) {
                return Err(malformed(&format!("the field {name} appears twice")));
            }
            self.open = Some(name);
        }
        within_limit(self.decoded + self.buffer.len())?;
        Ok(None)
    }

    /// Returns the next bytes of the file, if there are any.
    pub fn next_bytes(&mut self) -> Option<Bytes> {
        if !matches!(self.state, FormState::File) {
            return None;
        }
        if let Some(end) = memmem::find(&self.buffer, &self.delimiter) {
            self.state = FormState::End;
            let data = self.buffer.split_to(end).freeze();
            self.buffer.clear();
            return (!data.is_empty()).then_some(data);
        }
        let safe = self.buffer.len().saturating_sub(self.delimiter.len() - 1);
        (safe > 0).then(|| self.buffer.split_to(safe).freeze())
    }

    /// Returns the error if the body ended before the file did.
    pub fn finish(&self) -> Result<()> {
        match self.state {
            FormState::End => Ok(()),
            FormState::File => Err(Code::IncompleteBody.into()),
            FormState::Fields(_) => Err(malformed("it has no file")),
        }
    }
}

fn within_limit(bytes: usize) -> Result<()> {
    if bytes > MAX_FIELDS {
        return Err(Code::MaxMessageLengthExceeded.into());
    }
    Ok(())
}

/// Returns where the content of the next part begins. Returns `None` if its head is not complete.
fn head_end(buffer: &[u8], delimiter: &[u8], searched: usize) -> Result<Option<usize>> {
    if buffer.len() < delimiter.len() + 2 {
        return Ok(None);
    }
    let Some(head) = buffer.strip_prefix(delimiter) else {
        return Err(malformed("it does not begin with its boundary"));
    };
    if head.starts_with(b"--") {
        return Err(malformed("it has no file"));
    }
    let end = find_after(head, b"\r\n\r\n", searched.saturating_sub(delimiter.len()));
    Ok(end.map(|end| delimiter.len() + end + 4))
}

/// Returns the position of `wanted`, which is known not to be within the first `searched` bytes.
fn find_after(bytes: &[u8], wanted: &[u8], searched: usize) -> Option<usize> {
    let start = searched.saturating_sub(wanted.len());
    memmem::find(&bytes[start..], wanted).map(|at| start + at)
}

/// Returns the name of a field in lower case, and the name of its file.
fn names(head: &str) -> Result<(String, String)> {
    let mut lines = head.lines();
    let is_wanted = |line: &&str| {
        line.to_ascii_lowercase()
            .starts_with("content-disposition:")
    };
    let line = lines
        .find(is_wanted)
        .ok_or_else(|| malformed("a field has no name"))?;
    let name = parameter(line, "name").ok_or_else(|| malformed("a field has no name"))?;
    // `filename*=utf-8''caf%C3%A9.png` is the exact name, if there is one (RFC 8187).
    let exact = parameter(line, "filename*").and_then(|text| {
        let (_, encoded) = text.rsplit_once('\'')?;
        Some(percent_decode_str(encoded).decode_utf8().ok()?.into_owned())
    });
    let path = exact.or(parameter(line, "filename")).unwrap_or_default();
    let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default();
    Ok((name.to_ascii_lowercase(), file_name.into()))
}

/// Returns a parameter of a header such as `form-data; name=key; filename="a;b"`.
///
/// A backslash only escapes a quote, because browsers write paths of Windows as they are.
fn parameter(header: &str, name: &str) -> Option<String> {
    let (_, mut rest) = header.split_once(';')?;
    loop {
        let (found, text) = rest.split_once('=')?;
        let text = text.trim_start();
        let (value, after) = match text.strip_prefix('"') {
            Some(quoted) => {
                let mut quotes = quoted.match_indices('"').map(|(at, _)| at);
                let end = quotes.find(|at| !quoted[..*at].ends_with('\\'));
                let end = end.or(quoted.rfind('"'))?;
                (quoted[..end].replace("\\\"", "\""), &quoted[end + 1..])
            }
            None => {
                let end = text.find(';').unwrap_or(text.len());
                (text[..end].trim_end().into(), &text[end..])
            }
        };
        if found.rsplit(';').next()?.trim().eq_ignore_ascii_case(name) {
            return Some(value);
        }
        rest = after;
    }
}

fn malformed(what: &str) -> S3Error {
    S3Error::new(
        Code::InvalidRequest,
        format!("The form is malformed: {what}."),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_many_spellings() {
        for (parameters, file_name) in [
            (r#"name="file"; filename="a;b.png""#, "a;b.png"),
            (r#"filename="name=x.png";NAME=file"#, "name=x.png"),
            ("name=file; filename=cat.png", "cat.png"),
            (
                "name=file; filename=x; filename*=utf-8''caf%C3%A9.png",
                "café.png",
            ),
            (r#"name="file"; filename="C:\Users\kim\cat.png""#, "cat.png"),
            (r#"name="file"; filename="../a \"b\".png""#, r#"a "b".png"#),
        ] {
            let head = format!("content-disposition: form-data; {parameters}");
            assert_eq!(names(&head), Ok(("file".into(), file_name.into())));
        }
    }

    const TYPE: &str = "multipart/form-data; boundary=xyz";

    fn form(file: &str) -> String {
        format!(
            "--xyz\r\nContent-Disposition: form-data; name=\"Key\"\r\n\r\n${{filename}}\r\n\
             --xyz\r\ncontent-disposition: form-data; name=\"acl\"; filename=\"acl\"\r\nX: \
             y\r\n\r\n\r\n\
             --xyz\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a;b.txt\"\r\n\
             Content-Type: text/plain\r\n\r\n{file}\r\n--xyz\r\nignored"
        )
    }

    /// Decodes a form in pieces of `piece` bytes.
    fn decode(body: &[u8], piece: usize) -> Result<(Fields, Vec<u8>)> {
        let mut decoder = FormDecoder::new(TYPE)?;
        let mut fields = None;
        let mut file = Vec::new();
        for part in body.chunks(piece) {
            decoder.push(part);
            if fields.is_none() {
                fields = decoder.fields()?;
            }
            while let Some(data) = decoder.next_bytes() {
                file.extend_from_slice(&data);
            }
        }
        decoder.finish()?;
        Ok((fields.unwrap_or_default(), file))
    }

    #[test]
    fn forms_are_split() {
        for file in ["", "hello", "\r\n--xy\r\n--xy", &"\r\n--x".repeat(1000)] {
            let body = form(file);
            for piece in [1, 7, 1000, body.len()] {
                let (fields, found) = decode(body.as_bytes(), piece).unwrap();
                assert!(found == file.as_bytes(), "{file:.20} in pieces of {piece}");
                assert_eq!(fields.get("key"), Some("${filename}"));
                assert_eq!(fields.get("acl"), Some(""));
                assert_eq!(fields.file_name, "a;b.txt");
            }
        }
    }

    #[test]
    fn the_key_can_contain_the_name_of_the_file() {
        let fill = |key: &str, file_name: &str| {
            let mut fields = Fields {
                values: vec![("key".into(), key.into())],
                file_name: file_name.into(),
            };
            fields.fill_in_file_name().map_err(|error| error.code)?;
            Ok(fields.values.remove(0).1)
        };
        assert_eq!(fill("a/${filename}", "b"), Ok("a/b".to_string()));
        assert_eq!(fill("${filename}", &"b".repeat(1024)), Ok("b".repeat(1024)));
        for (key, file_name) in [("a${filename}", 1024), (&"${filename}".repeat(99), 99)] {
            let refused = fill(key, &"b".repeat(file_name));
            assert_eq!(refused, Err(Code::KeyTooLongError));
        }
    }

    #[test]
    fn malformed_forms_are_refused() {
        let good = form("x");
        let endless = good.replace("${filename}", &"x".repeat(MAX_FIELDS));
        for (body, expected) in [
            (good.replace("xyz", "abc"), Code::InvalidRequest),
            (
                good.replace("name=\"file\"", "name=\"other\""),
                Code::InvalidRequest,
            ),
            (good.replace("; name=\"Key\"", ""), Code::InvalidRequest),
            (
                good.replace("\"acl\"; f", "\"key\"; f"),
                Code::InvalidRequest,
            ),
            (
                good.replace("X: y", &format!("X: {}", "y".repeat(MAX_FIELDS))),
                Code::MaxMessageLengthExceeded,
            ),
            (
                good.replace("x\r\n--xyz\r\nignored", "x\r\n--xy"),
                Code::IncompleteBody,
            ),
            ("--xyz--".to_string(), Code::InvalidRequest),
            (String::new(), Code::InvalidRequest),
            (endless, Code::MaxMessageLengthExceeded),
        ] {
            let found = decode(body.as_bytes(), 100).map_err(|error| error.code);
            assert_eq!(found, Err(expected), "{body:.60}");
        }
        for kind in [
            "",
            "text/plain",
            "multipart/form-data",
            "multipart/form-data; boundary=",
        ] {
            assert!(FormDecoder::new(kind).is_err(), "{kind}");
        }
    }
}
