//! Finds the *client file*, which has a server's address and credentials, in the directory that
//! `KVFS_DATA_DIR` names.
//!
//! That variable is a setting of the server. A shell that has exported it may still mean another
//! store, so it counts only if nothing else names one. Other settings of the server, such as
//! `KVFS_ADMIN_TOKEN`, name no store.

use std::path::PathBuf;
use std::sync::OnceLock;

use bootstrap::client_file::ClientFile;
use bootstrap::text::variable;

use crate::container;
use crate::profiles::{self, Profile};

/// Returns the path of the client file, if it exists, and a command without options may use it.
/// `has_other_file` says whether the command has found another client file.
pub(super) fn client_file(has_other_file: bool) -> Option<PathBuf> {
    // Decide only once, so that a running command does not turn to this server when a login or
    // another client file is removed.
    static IS_RULED_OUT: OnceLock<bool> = OnceLock::new();
    let data_dir = variable("KVFS_DATA_DIR")?;
    let has_login = || Profile::path(profiles::DEFAULT).is_some_and(|path| path.exists());
    if *IS_RULED_OUT.get_or_init(|| has_other_file || has_login()) {
        return None;
    }
    let file = container::file_in(data_dir.into())?;

    // After `eval "$(kvfs keys env)"`, the AWS variables name this server itself. If the file
    // cannot be read, no key counts as its own.
    let has_own_key = || {
        let own = ClientFile::read(&file)
            .ok()
            .and_then(|file| file.access_secret);
        own.is_some() && own == variable("AWS_SECRET_ACCESS_KEY")
    };
    let endpoint = variable("AWS_ENDPOINT_URL").or(variable("AWS_ENDPOINT_URL_S3"));
    (endpoint.is_none() || has_own_key()).then_some(file)
}
