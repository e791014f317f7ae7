//! Streams objects as a ZIP file.
//!
//! Each object is read with an ordinary request of the user, so all permissions and the audit log
//! apply. Objects that are refused or gone are listed in a last file. After any other failure the
//! response is interrupted, so that the browser does not save an incomplete archive as if it were
//! complete.

use std::collections::HashSet;
use std::io::{self, Write};
use std::sync::{Arc, mpsc};

use api::{ErrorCode, query};
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bootstrap::anonymous::mark_caller_known;
use bootstrap::browsers::navigation;
use bootstrap::respond::Service;
use bootstrap::short_body;
use futures_util::{StreamExt, stream};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use quick_xml::events::Event;
use zip::write::{SimpleFileOptions, StreamWriter, ZipWriter};

use super::{Refusal, Server, read_for};
use crate::session::Subject;

/// Maximum number of archives that a gateway sends at the same time. One account gets at most half.
pub(super) const MAX_AT_ONCE: usize = 16;

/// Maximum number of objects in an archive. It is limited, like the total length of their names,
/// because the archive's index is in memory.
const MAX_OBJECTS: usize = 100_000;
const MAX_NAME_BYTES: usize = 8 << 20;

/// Maximum size of the request's form, in bytes. `MAX_PAGE` is the maximum size of a response to
/// `ListObjects`.
const MAX_FORM: usize = 1 << 20;
const MAX_PAGE: usize = 8 << 20;

/// The file that names the objects that are missing.
const MISSING: &str = "MISSING-FROM-THIS-ZIP.txt";

/// Responds with the archive, or with the reason why there is none.
pub(super) async fn respond(server: Arc<Server>, request: Request, next: Service) -> Response {
    let is_for_person = navigation::is_navigation(request.headers());
    match begin_response(server, request, next).await {
        Err(Refusal(code, why)) if is_for_person => {
            let headers = [(header::CONTENT_TYPE, navigation::ERROR_TYPE)];
            let text = format!("The ZIP file cannot be created: {why}.\n");
            (code.response().0, headers, text).into_response()
        }
        result => result.into_response(),
    }
}

/// Lists the objects, and then begins the response.
async fn begin_response(
    server: Arc<Server>,
    request: Request,
    next: Service,
) -> Result<Response, Refusal> {
    if request.method() != Method::POST {
        return Err(Refusal::new(
            ErrorCode::MethodNotAllowed,
            "this path supports only POST",
        ));
    }
    let (mut parts, body) = request.into_parts();
    let wrong = || {
        Refusal::new(
            ErrorCode::BadRequest,
            "expected a form of up to 1 MiB with session and bucket",
        )
    };
    let body = short_body::read(body, MAX_FORM).await.ok_or_else(wrong)?;
    let form = std::str::from_utf8(&body).map_err(|_| wrong())?;
    // Decode only the fields that are used, because anybody can send half a million others.
    let values = |name: &'static str| {
        let fields = query::raw_pairs(form).filter(move |field| field.0 == name);
        fields.map(|field| String::from_utf8_lossy(&query::decode(field.1)).into_owned())
    };
    let field = |name| values(name).next();

    let session = HeaderValue::try_from(format!("Bearer {}", field("session").ok_or_else(wrong)?));
    parts
        .headers
        .insert(header::AUTHORIZATION, session.map_err(|_| wrong())?);
    let subject = server.subject(&parts.headers).await?.ok_or_else(wrong)?;
    mark_caller_known(&parts.extensions);
    let place = server.archives.try_take(&share_of(&server, &subject));
    let place = place.ok_or_else(|| Refusal::new(ErrorCode::Busy, "too many ZIP files at once"))?;

    let bucket =
        domain::BucketName::parse(&field("bucket").ok_or_else(wrong)?).map_err(|_| wrong())?;
    let prefix = field("prefix").unwrap_or_default();
    let names: Vec<String> = values("name").collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let system = System::of(&parts.headers);
    let title = title(bucket.as_str(), &prefix, &names);
    let disposition = format!(
        "attachment; filename*=UTF-8''{}.zip",
        encode(file_name(title.as_bytes(), system).as_bytes())
    );
    let source = Source {
        server,
        next,
        parts,
        bucket: encode(bucket.as_str().as_bytes()),
        prefix,
    };
    let keys = source
        .keys(if names.is_empty() { &[""] } else { &names })
        .await?;

    let (sender, written) = mpsc::channel();
    let archive = Archive {
        source,
        system,
        keys: keys.into_iter(),
        object: None,
        zip: Some(ZipWriter::new_stream(Pieces(sender))),
        written,
        names: HashSet::from([MISSING.into()]),
        missing: String::new(),
    };
    let pieces = stream::try_unfold((archive, place), |(mut archive, place)| async move {
        io::Result::Ok(archive.next().await?.map(|piece| (piece, (archive, place))))
    });
    let headers = [
        (header::CONTENT_TYPE, "application/zip".into()),
        (header::CACHE_CONTROL, "no-store".into()),
        (header::CONTENT_DISPOSITION, disposition),
    ];
    Ok((headers, Body::from_stream(pieces)).into_response())
}

/// Returns the name of an archive: that of the only selected folder, or else of the open one.
fn title(bucket: &str, prefix: &str, names: &[&str]) -> String {
    let path = match names {
        [only] if only.ends_with('/') => format!("{prefix}{only}"),
        _ => prefix.into(),
    };
    let last = path.rsplit('/').find(|segment| !segment.is_empty());
    last.unwrap_or(bucket).into()
}

/// Returns the account against whose limit of concurrent archives a download counts. Administrators
/// have a limit of their own.
fn share_of(server: &Server, subject: &Subject) -> String {
    let (id, token) = match subject {
        Subject::Admin | Subject::Root => return String::new(),
        Subject::Key(id) => (id, None),
        Subject::Temporary { id, token } => (id, Some(token.as_str())),
    };
    let sign_on = server.console.sign_on.as_ref();
    let account = sign_on.and_then(|sign_on| sign_on.account_of(id, token));
    account.unwrap_or_else(|| id.clone())
}

/// A folder of a bucket, with the session that reads it.
struct Source {
    server: Arc<Server>,
    next: Service,
    /// The connection and the session of the user.
    parts: Parts,
    /// Percent-encoded.
    bucket: String,
    prefix: String,
}

impl Source {
    async fn get(&self, rest: &str) -> Result<Response, Refusal> {
        let uri = format!("/{}{rest}", self.bucket).parse();
        let uri = uri.map_err(|_| Refusal::new(ErrorCode::BadRequest, "a name is too long"))?;
        let mut request = read_for(&self.parts, uri);
        self.server.translate(&mut request, false).await?;
        Ok(self.next.respond(request).await)
    }

    /// Returns the keys of the named objects, and of all objects in the named folders.
    async fn keys(&self, names: &[&str]) -> Result<Vec<Vec<u8>>, Refusal> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        for name in outermost(names) {
            let start = format!("{}{name}", self.prefix).into_bytes();
            let mut after = Vec::new();
            loop {
                let (page, has_more) = if name.is_empty() || name.ends_with('/') {
                    self.page(&start, &after).await?
                } else {
                    (vec![start.clone()], false)
                };
                after = page.last().cloned().unwrap_or_default();
                bytes += page.iter().map(Vec::len).sum::<usize>();
                keys.extend(page);
                if keys.len() > MAX_OBJECTS || bytes > MAX_NAME_BYTES {
                    let why = "a ZIP file has at most 100,000 objects, and 8 MiB of names: use \
                               `kvfs sync`";
                    return Err(Refusal::new(ErrorCode::TooLarge, why));
                }
                if !has_more {
                    break;
                }
            }
        }
        keys.sort();
        keys.dedup();
        Ok(keys)
    }

    async fn page(&self, prefix: &[u8], after: &[u8]) -> Result<(Vec<Vec<u8>>, bool), Refusal> {
        let query = format!(
            "?encoding-type=url&marker={}&prefix={}",
            encode(after),
            encode(prefix)
        );
        let response = self.get(&query).await?;
        let status = response.status();
        let body = to_bytes(response.into_body(), MAX_PAGE).await;
        let Some(body) = body.ok().filter(|_| status.is_success()) else {
            let code = match status {
                StatusCode::FORBIDDEN => ErrorCode::Forbidden,
                StatusCode::NOT_FOUND => ErrorCode::NoSuchBucket,
                _ => ErrorCode::Unavailable,
            };
            return Err(Refusal::new(
                code,
                format!("the folder cannot be listed: {status}"),
            ));
        };
        read_page(&body).map_err(|error| {
            let why = format!("the list of the folder is malformed: {error}");
            Refusal::new(ErrorCode::Unavailable, why)
        })
    }
}

/// Returns the keys in a response to `ListObjects`, and whether more follow. The keys are
/// URL-encoded, so they contain no entities.
fn read_page(document: &[u8]) -> quick_xml::Result<(Vec<Vec<u8>>, bool)> {
    let mut reader = quick_xml::Reader::from_reader(document);
    let mut keys = Vec::new();
    let mut has_more = false;
    loop {
        match reader.read_event()? {
            Event::Start(start) if start.local_name().as_ref() == "Key" => {
                let key = reader.read_text(start.name())?.replace('+', " ");
                keys.push(percent_decode_str(&key).collect());
            }
            Event::Start(start) if start.local_name().as_ref() == "IsTruncated" => {
                has_more = &*reader.read_text(start.name())? == "true";
            }
            Event::Eof => return Ok((keys, has_more)),
            _ => {}
        }
    }
}

/// Collects what the ZIP library writes. [`Archive::next`] empties it after each step.
struct Pieces(mpsc::Sender<Vec<u8>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Ignore a failed send. It means that the client has disconnected and the archive was
        // dropped.
        self.0.send(bytes.into()).ok();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Archive {
    source: Source,
    system: System,
    keys: std::vec::IntoIter<Vec<u8>>,
    /// The rest of the object that is being written.
    object: Option<axum::body::BodyDataStream>,
    /// The ZIP writer, or `None` once the archive is finished.
    zip: Option<ZipWriter<StreamWriter<Pieces>>>,
    written: mpsc::Receiver<Vec<u8>>,
    names: HashSet<String>,
    missing: String,
}

impl Archive {
    /// Writes the next piece of the archive, and returns its bytes. `None` at the end.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let Some(mut zip) = self.zip.take() else {
            return Ok(None);
        };
        if let Some(object) = &mut self.object {
            match object.next().await {
                Some(piece) => zip.write_all(&piece.map_err(io::Error::other)?)?,
                None => self.object = None,
            }
            self.zip = Some(zip);
        } else if let Some(key) = self.keys.next() {
            self.begin(&mut zip, &key).await?;
            self.zip = Some(zip);
        } else {
            if !self.missing.is_empty() {
                zip.start_file(MISSING, options(None))?;
                zip.write_all(self.missing.as_bytes())?;
            }
            zip.finish()?;
        }
        Ok(Some(
            self.written.try_iter().collect::<Vec<_>>().concat().into(),
        ))
    }

    async fn begin(
        &mut self,
        zip: &mut ZipWriter<StreamWriter<Pieces>>,
        key: &[u8],
    ) -> io::Result<()> {
        let path = format!("/{}", percent_encode(key, query::ENCODED_PATH));
        let response = self
            .source
            .get(&path)
            .await
            .map_err(|error| io::Error::other(error.1))?;
        let status = response.status();
        let text = |name| {
            response
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let size = text(header::CONTENT_LENGTH).and_then(|text| text.parse::<u64>().ok());
        let options = options(text(header::LAST_MODIFIED))
            .large_file(size.is_none_or(|size| size >= 1 << 31));

        let relative = key.get(self.source.prefix.len()..).unwrap_or_default();
        let is_folder = key.ends_with(b"/") && size == Some(0);
        let mut name = match relative.strip_suffix(b"/") {
            _ if is_folder && relative.is_empty() => return Ok(()),
            Some(folder) if is_folder => file_name(folder, self.system) + "/",
            _ => file_name(relative, self.system),
        };
        if status.is_client_error() {
            self.missing += &format!("{status}: {name}\n");
        } else if !status.is_success() {
            return Err(io::Error::other(format!(
                "an object cannot be read: {status}"
            )));
        } else if !is_folder {
            // Rename a file that has the name of a folder, because a file system cannot have both.
            let inside = [key, b"/"].concat();
            let rest = self.keys.as_slice();
            if rest
                .get(rest.partition_point(|key| *key < inside))
                .is_some_and(|key| key.starts_with(&inside))
            {
                name.push('~');
            }
            while !self.names.insert(name.clone()) {
                name.push('~');
            }
            zip.start_file(name, options)?;
            self.object = Some(response.into_body().into_data_stream());
        } else if self.names.insert(name.clone()) {
            zip.add_directory(name, options)?;
        }
        Ok(())
    }
}

/// Returns the names without repeats, and without those inside of a folder that is named too.
fn outermost<'a>(names: &[&'a str]) -> Vec<&'a str> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup_by(|name, kept| {
        let is_folder = kept.is_empty() || kept.ends_with('/');
        name == kept || is_folder && name.starts_with(*kept)
    });
    names
}

/// Returns the ZIP options of a file. It is stored uncompressed, because most objects are
/// compressed already.
fn options(modified: Option<&str>) -> SimpleFileOptions {
    SimpleFileOptions::default()
        .compression_method(zip::CompressionMethod::Stored)
        .last_modified_time(modified.and_then(zip_time).unwrap_or_default())
}

/// Converts an HTTP date. Returns `None` outside of the years 1980 to 2107, which ZIP can store.
fn zip_time(date: &str) -> Option<zip::DateTime> {
    let time = jiff::Timestamp::try_from(httpdate::parse_http_date(date).ok()?).ok()?;
    jiff::tz::Offset::UTC.to_datetime(time).try_into().ok()
}

/// The operating system that downloads an archive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum System {
    /// It allows no colon in a file name.
    Windows,
    Other,
}

impl System {
    fn of(headers: &HeaderMap) -> Self {
        let agent = headers.get(header::USER_AGENT);
        match agent.and_then(|agent| agent.to_str().ok()) {
            Some(agent) if !agent.contains("Windows") => Self::Other,
            _ => Self::Windows,
        }
    }
}

/// Returns a path that stays below its directory on every operating system. Characters that could
/// leave the directory or disguise a name are percent-encoded, and so are colons for Windows.
fn file_name(key: &[u8], system: System) -> String {
    // The archive may be passed on to Windows, where a name such as `C:x` is on another drive.
    let has_drive = key
        .split(|byte| *byte == b'/')
        .any(|part| part.get(1) == Some(&b':'));
    let is_unsafe = |character: char| {
        character.is_control()
            || matches!(character, '\\' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
            || character == ':' && (has_drive || system == System::Windows)
    };
    let all = |bytes: &[u8]| percent_encode(bytes, NON_ALPHANUMERIC).to_string();
    let part = |part: &[u8]| match std::str::from_utf8(part) {
        Ok("") => "%2F".into(),
        // Windows drops the dots and spaces at the end of a name, so a name with nothing else is
        // encoded entirely.
        Ok(text) if !text.trim_matches(['.', ' ']).is_empty() => {
            let one = |character: char| {
                if is_unsafe(character) {
                    all(character.to_string().as_bytes())
                } else {
                    character.into()
                }
            };
            text.chars().map(one).collect()
        }
        _ => all(part),
    };
    key.split(|byte| *byte == b'/')
        .map(part)
        .collect::<Vec<String>>()
        .join("/")
}

pub(super) fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, query::ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_gives_its_decoded_keys() {
        let page = "<ListBucketResult><IsTruncated>true</IsTruncated><Contents><Key>a+b%2B</Key>\
                    </Contents><Contents><Key>%FF</Key></Contents></ListBucketResult>";
        let keys = vec![b"a b+".to_vec(), b"\xff".to_vec()];
        assert_eq!(read_page(page.as_bytes()).unwrap(), (keys, true));
        assert!(read_page(b"<Contents><Key>a").is_err());
    }

    #[test]
    fn file_has_the_time_of_its_object() {
        let expected = zip::DateTime::from_date_and_time(2024, 2, 29, 23, 59, 58).unwrap();
        assert_eq!(zip_time("Thu, 29 Feb 2024 23:59:58 GMT"), Some(expected));
        assert_eq!(zip_time("Thu, 01 Jan 1970 00:00:00 GMT"), None);
    }

    #[test]
    fn no_folder_is_listed_twice() {
        assert_eq!(outermost(&["a/", "b", "a/", "b"]), ["a/", "b"]);
        assert_eq!(outermost(&["a/b/", "ab", "a/", "a"]), ["a", "a/", "ab"]);
        assert_eq!(outermost(&["a/", ""]), [""]);
    }

    #[test]
    fn no_name_leaves_the_directory() {
        #[rustfmt::skip]
        let cases: [(&[u8], &str); 7] = [
            ("a b/ä.txt".as_bytes(), "a b/ä.txt"),
            (b"../../x",             "%2E%2E/%2E%2E/x"),
            (b"/etc/passwd",         "%2F/etc/passwd"),
            (b"C:\\..\\x",           "C%3A%5C..%5Cx"),
            (b".. /x",               "%2E%2E%20/x"),
            (b"a\n\x1b[2J",          "a%0A%1B[2J"),
            (b"\xff",                "%FF"),
        ];
        for (key, expected) in cases {
            assert_eq!(file_name(key, System::Windows), expected);
            assert_eq!(file_name(key, System::Other), expected);
        }
    }

    #[test]
    fn only_windows_loses_its_colons() {
        assert_eq!(file_name(b"at 12:30.log", System::Other), "at 12:30.log");
        assert_eq!(
            file_name(b"at 12:30.log", System::Windows),
            "at 12%3A30.log"
        );
    }

    #[test]
    fn an_archive_has_the_name_of_its_folder() {
        assert_eq!(title("b", "", &["My Project/"]), "My Project");
        assert_eq!(title("b", "a/", &["c/", "d/"]), "a");
        assert_eq!(title("b", "", &[]), "b");
    }
}
