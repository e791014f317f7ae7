//! Serves `kvfs backup`: the backup runs that pull the store to another site, and the data restore
//! that copies it back.
//!
//! The store never learns where the backup is kept, and cannot change it. A backup run *pins* a log
//! index, which keeps the chunks of that moment from being deleted: see `meta::offsite`.

mod data_restore;
mod pull;
mod scan;

use admin_api::recovery::offsite::{self, KeyFile, OperatorRequest};
use admin_api::{AdminCode, AdminError};
use bootstrap::Secret;
use bytes::Bytes;
use domain::ChunkId;
use domain::secret::is_key_name;
use futures_util::future::BoxFuture;
use meta::Command;
use meta::offsite::OffsiteChange;

use crate::core::Core;
use crate::service::Coordinator;

impl Coordinator {
    /// Executes the [`OperatorRequest`] in `message`, and returns the encoded response. Fails if
    /// this coordinator is not the leader.
    pub fn serve_offsite(&self, message: Bytes) -> BoxFuture<'_, Result<Bytes, AdminError>> {
        Box::pin(async move {
            let core = &*self.core;
            core.term()?;
            let (order, data) = offsite::decode(&message)?;
            let (name, step) = match order {
                OperatorRequest::Forward(hash, request) => {
                    return pull::serve(core, &hash, request).await;
                }
                OperatorRequest::Add(name) => {
                    return Ok(offsite::encode(&add(core, name).await?, &[]));
                }
                OperatorRequest::ListMissingUnits(after) => {
                    let (page, space) = data_restore::list_lacking_units(core, after).await?;
                    return Ok(offsite::encode(&page, &[offsite::encode(&space, &[])]));
                }
                OperatorRequest::StoreUnits(units) => {
                    return Ok(offsite::encode(
                        &data_restore::store(core, units, data).await?,
                        &[],
                    ));
                }
                OperatorRequest::Remove(name) => (name, OffsiteChange::Remove),
                OperatorRequest::DataRestored => (String::new(), OffsiteChange::DataRestored),
                OperatorRequest::Resume => {
                    let pending_rollback = meta::sites::pending_rollback(&core.read().await?);
                    let pending_rollback = pending_rollback.map_err(api::MetaError::from)?;
                    admin_api::recovery::restore::ensure_chosen(pending_rollback.as_ref(), None)?;
                    (String::new(), OffsiteChange::Resume)
                }
                OperatorRequest::ResumeWithChoice(choice) => {
                    (String::new(), OffsiteChange::ResumeWithChoice(choice))
                }
                OperatorRequest::DescribeRollback => {
                    let pending_rollback = meta::sites::pending_rollback(&core.read().await?);
                    return Ok(offsite::encode(
                        &pending_rollback.map_err(api::MetaError::from)?,
                        &[],
                    ));
                }
                OperatorRequest::ListReceivingOnly => {
                    let found = meta::sites::receiving_only(&core.read().await?);
                    return Ok(offsite::encode(&found.map_err(api::MetaError::from)?, &[]));
                }
                OperatorRequest::HasOtherSites => {
                    let found = meta::sites::has_other_sites(&core.read().await?);
                    return Ok(offsite::encode(&found.map_err(api::MetaError::from)?, &[]));
                }
                OperatorRequest::IsSendingRollback => {
                    let found = meta::sites::is_sending_rollback(&core.read().await?);
                    return Ok(offsite::encode(&found.map_err(api::MetaError::from)?, &[]));
                }
            };
            match core.decide(Command::Offsite { name, step }).await {
                Err(AdminError::NotFound(why)) => {
                    Err(AdminError::Coded(AdminCode::NoSuchBackup, why))
                }
                decided => decided.map(|_| offsite::encode(&(), &[])),
            }
        })
    }
}

async fn add(core: &Core, name: String) -> Result<KeyFile, AdminError> {
    if !is_key_name(&name) {
        let expected = "expected a short name of letters, digits, dots, dashes and underscores";
        return Err(AdminError::Invalid(format!("{name:?}: {expected}")));
    }
    let key = pull::backup_key(core, &core.read().await?)?;
    let token = Secret::generate(&*core.entropy);
    let step = OffsiteChange::Add {
        token_hash: ChunkId::of(token.expose()).to_hex(),
        key_id: key.id(),
    };
    let file = KeyFile {
        name: name.clone(),
        token: token.expose_text(),
        key: key.to_hex(),
    };
    core.decide(Command::Offsite { name, step }).await?;
    Ok(file)
}
