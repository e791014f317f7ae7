//! The operator removes or disables the built-in access key, and follows the advice of the status.

use admin_api::endpoints::ALL_KEYS;
use admin_api::endpoints::requests::Nothing;
use admin_api::keys::KeyDetails;
use admin_api::keys::credentials::{ROTATE, Rotated};
use admin_api::status::warning::WarningCode;
use bootstrap::Secret;
use client::{Http, HttpAdmin};
use membership::command_key;
use membership::secret_proof::Prover;
use sim::configs::ROOT_PASSWORD;
use sim::process_id::ProcessId::Server;

use super::{Operator, pass};
use crate::site::MACHINES;

/// Seconds in which all servers have started, and serve again.
const STARTED_WITHIN: u64 = 30;

impl Operator<'_> {
    /// Runs `kvfs keys VERB` for the built-in key, and checks that the status warns of that.
    pub(super) async fn revoke_built_in_key(
        &mut self,
        nth: usize,
        verb: &str,
    ) -> Result<(), String> {
        let all = self.site.clients[nth].admin().fetch(&ALL_KEYS).await;
        let keys = all.map_err(|error| error.to_string())?.keys;
        let key = keys.into_iter().find(KeyDetails::is_built_in);
        let id = key.ok_or("the store has no built-in key")?.id;
        while !self.command(nth, &format!("kvfs keys {verb} {id}")).await? {
            pass(2).await;
        }

        pass(5).await;
        let warnings = self.site.status(nth).await?.warnings;
        let is_named = warnings.iter().any(|warning| {
            warning.code == WarningCode::BuiltInKey && warning.text.contains(command_key::ROTATE)
        });
        is_named
            .then_some(())
            .ok_or(format!("no warning names the key: {warnings:?}"))
    }

    /// Takes the step of the warning, whose command is `line`.
    pub(super) async fn mend_built_in_key(&mut self, nth: usize, line: &str) -> Result<(), String> {
        if line != command_key::ROTATE {
            return self.command(nth, line).await.map(drop);
        }

        // The command reads the files of a real server, so send its request instead. A rotation
        // revokes the admin token of the settings, and all simulated clients need the usual one.
        // So the servers have another token meanwhile.
        self.note(format!("{}$ {line}", Server(nth)));
        let token = format!("the admin token of rotation {}", self.notes.counts.faults);
        self.restart_with_token(&token).await;
        let cluster = &self.site.cluster;
        let mut secret = None;
        cluster.configure(Server(nth), |config| {
            secret.clone_from(&config.secrets.cluster)
        });
        let prover = Prover::new(&secret.ok_or("the settings have no cluster secret")?);
        let http = Http::new(cluster.connector(), cluster.clock().clone(), None);
        let admin = HttpAdmin::new(http, vec![Server(nth).address()], token);
        let rotated = prover.call(&admin, &ROTATE, &Nothing {}).await;
        let _: Rotated = rotated.map_err(|error| format!("`{line}` has failed: {error}"))?;

        pass(STARTED_WITHIN).await;
        self.restart_with_token(ROOT_PASSWORD).await;
        Ok(())
    }

    async fn restart_with_token(&mut self, token: &str) {
        self.stop_all().await;
        for nth in 0..MACHINES {
            self.site.cluster.configure(Server(nth), |config| {
                config.secrets.admin_token = Secret::new(token).ok();
            });
        }
        self.site.switch_all_on();
        pass(STARTED_WITHIN).await;
    }
}
