//! The S3 API of a gateway that refuses writes.

use api::routes;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bootstrap::header_case::spell_like_aws;

/// Refuses writes with the address of the gateway that accepts them.
pub fn read_only(router: Router, writes_go_to: HeaderValue) -> Router {
    router.layer(from_fn_with_state(writes_go_to, refuse_writes))
}

async fn refuse_writes(
    State(primary): State<HeaderValue>,
    request: Request,
    next: Next,
) -> Response {
    // A comparison sends this read as a POST, because it needs a body.
    let asks_for_verdicts = request.method() == Method::POST
        && matches!(
            request.uri().query(),
            Some("kvfs-verdicts" | "kvfs-verdicts=")
        );
    if asks_for_verdicts || [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method())
    {
        return next.run(request).await;
    }
    let primary = [(HeaderName::from_static(routes::HEADER_PRIMARY), primary)];
    let xml = [(header::CONTENT_TYPE, "application/xml")];
    let text = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>ServiceUnavailable</Code>\
                <Message>This gateway is read-only. X-KVFS-Primary names the one that accepts \
                writes.</Message></Error>";
    let mut response = (StatusCode::SERVICE_UNAVAILABLE, primary, xml, text).into_response();
    spell_like_aws(&mut response);
    response
}
