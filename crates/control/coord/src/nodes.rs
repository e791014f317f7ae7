//! Checks whether the data nodes respond, and whether each still has the disk that the metadata has
//! recorded for it.

pub(crate) mod domains;
mod former_only_voters;
pub(crate) mod heartbeat;
pub(crate) mod identity;
mod moves;

use admin_api::AdminError;

/// Fails unless `addr` has the form `host:port`.
pub(crate) fn check_address(addr: &str) -> Result<(), AdminError> {
    let port = addr
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty())
        .map(|(_, port)| port.parse::<u16>());
    match port {
        Some(Ok(port)) if port > 0 && addr.len() <= 256 && !addr.contains(['/', ' ']) => Ok(()),
        _ => Err(AdminError::Invalid(format!(
            "{addr:?} is not an address; expected host:port"
        ))),
    }
}
