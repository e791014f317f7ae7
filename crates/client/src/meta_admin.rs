//! Access to backups over HTTP.

use api::endpoints::requests::Force;
use api::meta_admin::{BackupHistory, BackupStream, HoldAudit, MetaAdmin, StateHash};
use api::{AdminError, endpoints};
use async_trait::async_trait;
use bytes::Bytes;

use crate::admin::{HttpAdmin, NOTHING, request};
use crate::download::Download;

#[async_trait]
impl BackupStream for Download {
    async fn next(&mut self) -> Result<Option<Bytes>, AdminError> {
        Download::next(self)
            .await
            .map_err(|error| AdminError::Unavailable(error.to_string()))
    }
}

#[async_trait]
impl MetaAdmin for HttpAdmin {
    async fn backup(&self) -> Result<Box<dyn BackupStream>, AdminError> {
        let ask = request(&endpoints::BACKUP.route, "");
        Ok(Box::new(self.download(ask).await?))
    }

    async fn backup_history(&self) -> Result<BackupHistory, AdminError> {
        self.fetch(&endpoints::BACKUP_HISTORY).await
    }

    async fn hold(&self) -> Result<HoldAudit, AdminError> {
        self.fetch(&endpoints::HOLD).await
    }

    async fn audit_hold(&self) -> Result<HoldAudit, AdminError> {
        self.fetch(&endpoints::AUDIT_HOLD).await
    }

    async fn release_hold(&self, force: bool) -> Result<HoldAudit, AdminError> {
        let force = u8::from(force).to_string();
        self.call(&endpoints::RELEASE_HOLD, &Force { force }, NOTHING)
            .await
    }

    async fn state_hash(&self) -> Result<StateHash, AdminError> {
        self.fetch(&endpoints::STATE_HASH).await
    }
}
