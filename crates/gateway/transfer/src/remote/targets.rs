//! Connects a gateway to its *targets*, the webhooks and other stores that an operator has added.

use std::path::Path;
use std::sync::Arc;

use client::{Connector, Endpoint, ExternalConnector};
use iam::targets::CA_OPTION;

use crate::error::Result;

/// Returns the connector for a target, or `simulated` if there is one. It trusts the target's own
/// CAs in PEM, or else those in the file `usual_cas`, or else those of the system.
pub fn connector_to_target(
    endpoint: &Endpoint,
    own_cas: Option<&str>,
    usual_cas: Option<&Path>,
    simulated: Option<&Arc<dyn Connector>>,
) -> Result<Arc<dyn Connector>> {
    if let Some(simulated) = simulated {
        return Ok(simulated.clone());
    }
    // This reads the files of the certificate authorities, so it must run as blocking work.
    let connector =
        platform::workers::blocking(|| ExternalConnector::to_target(endpoint, own_cas, usual_cas))?;
    Ok(Arc::new(connector.with_ca_option(CA_OPTION)))
}
