//! Shows and changes the [compression](domain::compression) of the store or of a bucket.

use admin_api::buckets::compression::{CompressionReport, NewCompression, WhichCompression};
use admin_api::endpoints::requests::Nothing;
use admin_api::{AdminError, endpoints};
use domain::BucketName;
use domain::compression::CompressionMode;
use domain::config::{Value, compression_path};
use meta::{Tables, compression, query};

use super::routing::{Outcome, Routes};
use crate::service::Coordinator;

/// Maximum number of attempts to store the setting. An attempt fails only if another change of the
/// configuration has succeeded meanwhile.
const ATTEMPTS: usize = 20;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::COMPRESSION, show)
        .serve(&endpoints::SET_COMPRESSION, set)
}

async fn show(
    coordinator: Coordinator,
    which: WhichCompression,
    _: Nothing,
) -> Outcome<CompressionReport> {
    let bucket = bucket_of(&which)?;
    report(&coordinator.core.read().await?, bucket.as_ref())
}

async fn set(
    coordinator: Coordinator,
    which: WhichCompression,
    new: NewCompression,
) -> Outcome<CompressionReport> {
    let bucket = bucket_of(&which)?;
    coordinator
        .set_compression(bucket.as_ref(), new.setting)
        .await?;
    report(&coordinator.core.read().await?, bucket.as_ref())
}

impl Coordinator {
    /// Sets the compression of a bucket, or of the store if `bucket` is `None`. If `setting` is
    /// `None`, the bucket uses the store's setting again. Fails while any server is too old to read
    /// compressed objects. Once a setting is stored, such servers can no longer join.
    pub async fn set_compression(
        &self,
        bucket: Option<&BucketName>,
        setting: Option<CompressionMode>,
    ) -> Result<(), AdminError> {
        if bucket.is_none() && setting.is_none() {
            let why = "setting: expected on, off or with-encryption";
            return Err(AdminError::Invalid(why.into()));
        }
        // An empty document removes the row.
        let document = setting.map_or_else(String::new, |mode| format!("\"{mode}\""));
        let value = Value {
            document: document.into_bytes(),
            secret: None,
        };

        for _ in 0..ATTEMPTS {
            let tables = self.core.read().await?;
            let current = report(&tables, bucket)?;
            let revision = query::cluster(&tables)?.map_or(0, |row| row.keys_revision);
            drop(tables);

            // Write nothing if the setting stays the same, because each write makes all gateways
            // read the configuration again.
            if setting == (!current.is_inherited).then_some(current.setting) {
                return Ok(());
            }
            let rows = vec![(compression_path(bucket), value.clone())];
            if self.core.set_config(revision, rows).await? {
                // Publish a new view of the cluster, which makes the gateways read the
                // configuration again.
                return Ok(self.core.refresh_view().await?);
            }
        }
        let why = "other requests keep changing the configuration; try again";
        Err(AdminError::Unavailable(why.into()))
    }
}

fn bucket_of(which: &WhichCompression) -> Outcome<Option<BucketName>> {
    let parsed = which.bucket.as_deref().map(BucketName::parse).transpose();
    parsed.map_err(|error| AdminError::Invalid(format!("bucket: {error}")))
}

fn report(tables: &dyn Tables, bucket: Option<&BucketName>) -> Outcome<CompressionReport> {
    if let Some(bucket) = bucket
        && query::bucket(tables, bucket)?.is_none()
    {
        let why = format!("the bucket {bucket} does not exist");
        return Err(AdminError::NotFound(why));
    }
    let own = compression::setting(tables, bucket)?;
    let of_store = compression::setting(tables, None)?;
    Ok(CompressionReport {
        setting: own.or(of_store).unwrap_or_default(),
        is_inherited: bucket.is_some() && own.is_none(),
        store: compression::totals(tables)?,
    })
}
