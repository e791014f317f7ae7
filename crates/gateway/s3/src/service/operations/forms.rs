//! Uploads from the form of a web page.

use std::borrow::Cow;

use axum::http::header::{REFERER, USER_AGENT};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use domain::ObjectKey;
use domain::record::ObjectName;
use futures_util::StreamExt;
use iam::access::acl::Permission;
use iam::credentials::stray_token;
use s3_wire::digests::Digests;
use s3_wire::documents;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::form::{Fields, FormDecoder};
use s3_wire::query::encode;
use s3_wire::signature::form_policy::{self, Lengths};
use s3_wire::signature::sigv4::Payload;
use s3_wire::xml::XmlWriter;

use super::objects::{receive, stored_response};
use crate::service::attributes::attributes;
use crate::service::body::CheckedBody;
use crate::service::context::RequestContext;
use crate::service::headers::{MAX_TAGS, SESSION_TOKEN, STORED, admit};
use crate::service::origin::{Place, Signing};
use crate::service::signer::{Signer, with_new_keys};
use crate::service::{checksums, document, keywords, set};

/// Prefixes of fields that have no effect in a form. They must not become headers, because they
/// could then satisfy the conditions that a bucket's policy has for copies and signed bodies.
const WITHOUT_EFFECT: [&str; 4] = [
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-kvfs-source",
    "x-amz-metadata-directive",
];

pub(in crate::service) async fn post(call: &RequestContext<'_>) -> Result<Response> {
    let mut decoder = FormDecoder::new(call.header("content-type").unwrap_or_default())?;
    let mut names = call.headers.keys().map(HeaderName::as_str);
    if let Some(name) = names.find(|name| name.starts_with(s3_wire::encryption::TARGET)) {
        let message = format!("In a form, {name} must be a field, not a header.");
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    let mut frames = call.take_frames();
    let mut fields = loop {
        if let Some(fields) = decoder.fields()? {
            break fields;
        }
        match frames.next().await {
            Some(Ok(frame)) => decoder.push(&frame),
            _ => {
                decoder.finish()?;
                return Err(Code::IncompleteBody.into());
            }
        }
    };

    fields.fill_in_file_name()?;
    let (signer, lengths) = with_new_keys(call.s3_service, || check(call, &fields)).await?;
    let key = fields.get("key").filter(|key| !key.is_empty());
    let key = key.ok_or(Code::UserKeyMustBeSpecified)?;
    let key = ObjectKey::parse(key.as_bytes()).map_err(|_| S3Error::long_key(key.len()))?;
    let mut headers = Cow::Owned(headers(call.headers, &fields)?);
    keywords::normalize(&mut headers);
    admit(&headers, "")?;
    let tags = match fields.get("tagging") {
        Some(tagging) => Some(documents::tags(tagging.as_bytes(), MAX_TAGS)?),
        None => None,
    };
    let signing = match fields.get("x-amz-credential") {
        Some(_) => Signing::v4(Place::Form, fields.get("x-amz-date")),
        None => Signing::v2(Place::Form),
    };
    let put = call.in_form(
        &headers,
        tags,
        signer.as_ref().map(|signer| (signer, signing)),
        key,
    )?;
    let bucket = put.bucket("s3:PutObject", Some(Permission::Write)).await?;
    call.admit_upload(signer.is_some())?;
    let mut attributes = attributes(&put, &bucket)?;
    attributes.is_from_form = true;

    let digests = Digests::expect(&headers, Payload::Unsigned)?.with(checksums::wanted(&put)?);
    let (tags, encryption) = (attributes.tags.clone(), attributes.encryption.clone());
    let body = CheckedBody::in_form(frames, decoder, digests, lengths, signer);
    let name = put.object_name()?;
    let when = put.precondition().await?;
    let store = call.store();
    let stored = receive(body, |content| store.put(&name, attributes, content, when)).await?;
    let mut response = stored_response(&bucket, &name, &stored, &tags);
    crate::service::encryption::describe(&mut response, encryption.as_ref());
    respond_to(
        &mut response,
        &fields,
        &name,
        &stored.etag,
        &call.url_of(&name),
    );
    Ok(response)
}

/// Returns who has signed the form, and the lengths that the file can have.
fn check(call: &RequestContext<'_>, fields: &Fields) -> Result<(Option<Signer>, Lengths)> {
    let token = fields.get(SESSION_TOKEN).filter(|token| !token.is_empty());
    let Some(id) = form_policy::access_key(fields)? else {
        return token.map_or(Ok((None, 0..=u64::MAX)), |_| Err(stray_token()));
    };
    let region = call.s3_service.settings.region.as_deref();
    let (signer, lengths) = Signer::verify(
        call.s3_service,
        &id,
        token.map(Into::into),
        |secret, now| {
            form_policy::verify(fields, secret, region, now)?;
            form_policy::check(fields, call.bucket_name()?.as_str(), now)
        },
    )?;
    Ok((Some(signer), lengths))
}

/// Returns the headers that a put with the same effect would have. `sent` are those of the browser.
fn headers(sent: &HeaderMap, fields: &Fields) -> Result<HeaderMap> {
    // Take these headers from the browser. Policies can have conditions on them, so a form field
    // must not replace them.
    let mut headers: HeaderMap = [REFERER, USER_AGENT]
        .into_iter()
        .filter_map(|name| Some((name.clone(), sent.get(name)?.clone())))
        .collect();
    for (name, value) in &fields.values {
        let name = match name.as_str() {
            "acl" => "x-amz-acl",
            name if WITHOUT_EFFECT.iter().any(|start| name.starts_with(start)) => continue,
            name if STORED.contains(&name) || name.starts_with("x-amz-") => name,
            _ => continue,
        };
        // Skip empty fields, because web pages send even the fields that they do not need.
        if value.is_empty() && !name.starts_with("x-amz-meta-") {
            continue;
        }
        let header = HeaderName::from_bytes(name.as_bytes());
        let (Ok(header), Ok(value)) = (header, HeaderValue::from_bytes(value.as_bytes())) else {
            let message = format!("The field {name} contains a character that headers cannot.");
            return Err(S3Error::new(Code::InvalidArgument, message));
        };
        headers.insert(header, value);
    }
    Ok(headers)
}

/// Gives the response the status or the redirect that the form's fields ask for. `url` is that of
/// the object.
fn respond_to(response: &mut Response, fields: &Fields, name: &ObjectName, etag: &str, url: &str) {
    set(response, "location", url);
    let page = fields.get("success_action_redirect");
    if let Some(page) = page
        .or(fields.get("redirect"))
        .filter(|url| !url.is_empty())
    {
        let (page, fragment) = page.split_at(page.find('#').unwrap_or(page.len()));
        let mark = if page.contains('?') { '&' } else { '?' };
        let key = encode(name.key.as_bytes());
        let location = format!(
            "{page}{mark}bucket={}&key={key}&etag=%22{etag}%22{fragment}",
            name.bucket
        );
        set(response, "location", &location);
        *response.status_mut() = StatusCode::SEE_OTHER;
        return;
    }
    *response.status_mut() = match fields.get("success_action_status") {
        Some("200") => StatusCode::OK,
        Some("201") => StatusCode::CREATED,
        _ => StatusCode::NO_CONTENT,
    };
    if response.status() == StatusCode::CREATED {
        let text = XmlWriter::document("PostResponse", "", |xml| {
            xml.text("Location", url);
            xml.text("Bucket", &name.bucket);
            xml.text("Key", &name.key);
            xml.text("ETag", format_args!("\"{etag}\""));
        });
        let headers = std::mem::take(response.headers_mut());
        *response = document(text);
        response.headers_mut().extend(headers);
        *response.status_mut() = StatusCode::CREATED;
    }
}
