//! Tests a webhook or a replication target before it is stored, without changing anything there.

use admin_api::buckets::history::NewTarget;
use client::{Endpoint, ErrorCode};
use domain::BucketName;
use iam::targets::Site;

use super::Replicator;

/// The source bucket of the rule that the test pretends to add. It need not exist at either site.
const TEST_SOURCE_BUCKET: &str = "kvfs-test-of-a-new-target";

const CANNOT_CREATE_MESSAGE: &str = "the access key is valid, but may not create buckets, so only \
    buckets that are paired by name can be replicated. `kvfs user add NAME --replicate-site` at \
    the other site gives it that permission";

impl Replicator {
    /// Implements [`s3::store::TargetClient::test`].
    pub(super) async fn test_target(
        &self,
        new_target: &NewTarget,
        ca: Option<String>,
    ) -> Result<(), String> {
        let url = &new_target.target.url;
        self.try_connection(url, ca.as_deref()).await?;
        // Send no request to a webhook, because it may act on any request, whatever its method.
        if new_target.target.kind().gets_events() {
            return Ok(());
        }

        let site = Site {
            ca,
            ..Site::parse(url, new_target.token.as_deref())?
        };
        let source = BucketName::parse(TEST_SOURCE_BUCKET).expect("the name is valid");
        let Err(error) = self.inspect_target(&site, &source, "").await else {
            return Ok(());
        };
        let is_whole_site = site.address.bucket.is_none();
        Err(
            if is_whole_site && error.is_one_of(&[ErrorCode::NoSuchBucket]) {
                CANNOT_CREATE_MESSAGE.into()
            } else if error.is_one_of(&[ErrorCode::AccessDenied]) {
                format!(
                    "{error} (this is expected if the key is limited to some buckets or prefixes)"
                )
            } else {
                error.to_string()
            },
        )
    }

    /// Opens a connection, including its TLS handshake, and closes it again.
    async fn try_connection(&self, url: &str, ca: Option<&str>) -> Result<(), String> {
        let endpoint = endpoint_of(url).ok_or("the address is invalid")?;
        let connector = self.connector(&endpoint, ca);
        let connector = connector.map_err(|error| error.to_string())?;
        let address = endpoint.address();
        match connector.connect(&address).await {
            Ok(_) => Ok(()),
            Err(error) => Err(format!("cannot connect to {address}: {error}")),
        }
    }
}

fn endpoint_of(url: &str) -> Option<Endpoint> {
    let uri: http::Uri = url.strip_prefix("s3+").unwrap_or(url).parse().ok()?;
    Endpoint::at(uri.authority()?.as_str(), uri.scheme_str() == Some("https"))
}
