//! Lets each bucket replication rule read its source bucket within this process.

use std::sync::Arc;

use axum::Extension;
use client::Connector;
use domain::BucketName;
use replication::SourceConnector;
use s3::service::{ReplicationReader, S3Service};

use crate::process::routing::in_memory::InMemory;

/// Returns a function that creates a connector for one bucket of this service. The connector can
/// read that bucket, and can change nothing.
pub fn local_source_connector(s3_service: &S3Service) -> Arc<SourceConnector> {
    // These reads come from no client, so they stay out of the audit log and of `kvfs trace`.
    let router = s3::service::router(S3Service {
        audit: None,
        requests: Arc::default(),
        ..s3_service.clone()
    });
    Arc::new(move |bucket: &BucketName| -> Arc<dyn Connector> {
        let reader = Extension(ReplicationReader(bucket.clone()));
        Arc::new(InMemory(router.clone().layer(reader)))
    })
}
