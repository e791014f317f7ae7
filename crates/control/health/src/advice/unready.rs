//! The steps that a server sends in gossip while it cannot become ready without an operator.

use admin_api::status::warning::Step;

use crate::remedy::Remedy;

/// Returns the step for a server that cannot decrypt a KMS key. `holder` is a server with more
/// master keys, if there is one.
pub fn missing_master_key(server: &str, holder: Option<&str>) -> Step {
    match holder {
        Some(holder) => Step::by_hand(format!("restart {server} with the master keys of {holder}")),
        None => Remedy::GiveUpMasterKey.after(format!(
            "restart {server} with the master key. If that is lost for good, and so are the \
             encrypted objects, run"
        )),
    }
}

/// Returns the step for an empty server that waits for a restore.
pub fn awaited_restore() -> Step {
    Step::by_hand(
        "start all new servers, and run `kvfs cluster recover --from TARGET` on one of them. To \
         create a new store or to join a running one instead, start this server without \
         KVFS_AWAIT_RESTORE",
    )
}

/// Returns the step for a server of this generation that has stopped for a restore on `server`,
/// which does not respond.
pub fn interrupted_restore(server: &str, generation: u64) -> Step {
    Step::by_hand(format!(
        "start {server}, because only that server knows whether the restore has taken effect. If \
         it is gone for good, repeat `kvfs cluster recover --from TARGET` with `--lost {server}`, \
         or give the restore up with `{}`",
        Remedy::ChooseGeneration(generation)
    ))
}
