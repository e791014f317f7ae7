//! The operator runs commands that `kvfs status` has not advised.

use domain::member::DiskId;
use http::Method;
use sim::process_id::ProcessId::Server;

use super::{Run, pass};
use crate::site::REPAIR_AFTER;

/// Number of attempts before a store counts as not working. Several are needed, because an election
/// may be in progress.
const ATTEMPTS: usize = 4;

impl Run<'_> {
    /// Runs random commands, often while a server is off. If the store has worked before a command,
    /// it must work afterwards, even if the command has failed or was interrupted.
    pub(super) async fn run_unadvised_command(&mut self) -> Result<(), String> {
        let servers = self.site.machines.len() as u64;
        if servers > 1 && self.random.chance(750) {
            let off = Server(1 + self.random.below(servers - 1) as usize);
            self.note(format!("{off} is switched off"));
            self.site.cluster.kill(off);
            pass(*self.random.pick(&[10, REPAIR_AFTER.as_secs() + 15])).await;
        }
        if !self.works().await {
            return Ok(());
        }

        for _ in 0..2 {
            let line = self.choose_command();
            self.command(0, &line).await;
            self.notes.counts.commands += 1;
            pass(10).await;
            if !self.works().await {
                let status = self.site.run(0, "kvfs status").await;
                return Err(format!(
                    "`{line}` has stopped a working store:\n{}{}",
                    status.text, status.error
                ));
            }
        }
        Ok(())
    }

    /// Recovers a server that is only cut off, while the others accept changes. That leaves two
    /// diverged generations of the metadata. Then chooses one of them, which must still be in force
    /// after a power failure.
    pub(super) async fn split_and_choose(&mut self) -> Result<(), String> {
        let alone = self.site.machines.len() - 1;
        self.site.isolate(alone);
        pass(15).await;
        let first = self.ledger.len();
        self.make_changes(None).await;
        if self
            .command(alone, "kvfs cluster recover --force")
            .await
            .code
            != 0
        {
            // The recovery may fail, because the disks of a single server may not hold a whole
            // backup.
            return Ok(());
        }

        let kept = *self.random.pick(&[0, alone]);
        let group = self
            .site
            .cluster
            .handle(Server(kept))
            .and_then(|handle| handle.group());
        let generation = group
            .ok_or("the chosen server has no metadata")?
            .key()
            .generation;
        let expected = self.ledger.missing(&self.site, kept).await?;
        if kept == 0 && !expected.is_empty() {
            return Err(format!("the majority has lost {expected:?}"));
        }
        self.ledger.accept(&expected);
        self.site.cluster.network().mend();
        pass(20).await;
        self.command(0, &format!("kvfs cluster choose {generation}"))
            .await;
        self.notes.counts.choices += 1;

        pass(*self.random.pick(&[1, 20])).await;
        self.site.cluster.power_cut();
        self.site.switch_all_on();
        pass(40).await;
        let missing = self.ledger.missing(&self.site, 0).await?;
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the store has left the history that was chosen at {first}: {missing:?}"
        ))
    }

    fn choose_command(&mut self) -> String {
        let nth = self.random.below(self.site.machines.len() as u64) as usize;
        let server = Server(nth).to_string();
        let slot = 1 + self
            .random
            .below(self.site.machines[&nth].disks.len() as u64) as u32;
        let disk = DiskId::new(&server, slot).address();
        match self.random.below(14) {
            0 => format!("kvfs disk remove {server}:/mnt/d{slot}"),
            1 => format!("kvfs cluster replace {server}"),
            2 => format!("kvfs disk replace {server}:/mnt/d{slot}"),
            3 => format!("kvfs disk drain {server}:/mnt/d{slot}"),
            4 => format!("kvfs disk lose {server}:/mnt/d{slot}"),
            5 => format!("kvfs node remove {disk}"),
            6 => format!("kvfs cluster recover --lost {server}"),
            7 => "kvfs cluster redundancy 4+2".into(),
            _ => format!("kvfs cluster remove {server}"),
        }
    }

    /// Returns whether any server stores a new object, and reads it back.
    async fn works(&mut self) -> bool {
        for _ in 0..ATTEMPTS {
            let body = self.random.number().to_string();
            for server in self.site.running() {
                let client = &self.site.clients[server];
                if client
                    .send(Method::PUT, b"probe", body.clone().into())
                    .await
                    .is_ok()
                    && client.send(Method::GET, b"probe", "".into()).await.is_ok()
                {
                    return true;
                }
            }
            pass(5).await;
        }
        false
    }
}
