//! Runs one line of a script: maps each verb, the first word of a line, to its implementation.

use admin_api::endpoints::requests::{NodeDrain, WhichNode};
use admin_api::endpoints::{
    ADD_NODE, DRAIN_NODE, META_INFO, REMOVE_NODE, REPLACE_NODE, STATUS, URL_KEYS,
};
use tokio::time::Instant;

use crate::cluster::{DemoError, GatewaySettings, Link, ProcessId, Shape, Signal};
use crate::disks::{CONDITION_TIMEOUT, POLL_INTERVAL};
use crate::servers::{self, Layout, Servers};
use crate::stage::Stage;
use crate::vocabulary;
use crate::words::{Words, amount};

impl Stage {
    /// Runs `words`. Returns `None` for verbs without a response.
    pub(crate) async fn perform(&mut self, words: &Words) -> Result<Option<String>, DemoError> {
        if let Some(running) = &mut self.servers
            && servers::VERBS.contains(&words.verb())
        {
            let response = running.perform(words, self.clock.wall_ms()).await;
            self.notes.append(&mut running.notes);
            return response.map(Some);
        }

        let response = match words.verb() {
            "gateway" => {
                self.gateway.extend(settings(words));
                return Ok(None);
            }
            "allow-errors" => {
                self.allowed_errors.push(words.word(1)?.to_string());
                return Ok(None);
            }
            "sign-with" => {
                self.kid = words.word(1)?.to_string();
                return Ok(None);
            }
            "let" => {
                let value = self.value(&words.after(2)).await?;
                let name = words.word(1)?.to_string();
                self.note(format!("{name} = {value}"));
                self.variables.insert(name, value);
                return Ok(None);
            }
            "cluster" => self.create_cluster(words).await?,
            "server" => self.create_servers(Layout::Single, words).await?,
            "servers" => self.create_servers(Layout::Cluster, words).await?,
            "sites" => self.create_servers(Layout::Sites, words).await?,
            "start" | "kill" | "stop" | "cont" => self.signal(words).await?,
            "cut" | "unplug" | "mend" => self.link(words)?,
            "add-node" | "remove-node" | "drain-node" | "replace-node" => {
                self.register(words).await?
            }
            "repair" => self.repair(words).await?,
            "load" => self.load(words)?,
            "end-load" => self.end_load().await?,
            "relabel" => self.relabel(words).await?,
            "wipe" => self.wipe(words)?,
            "take-in" => self.take_in(words).await?,
            "hashes" => self.hashes().await?,
            "rotate-key" | "remove-key" => self.change_keys(words).await?,
            "backup" => self.backup(words).await?,
            "verify" => self.verify(words).await?,
            "spoil" => self.spoil(words)?,
            "restore" => self.restore(words).await?,
            "release-hold" => self.release_hold(words).await?,
            "replay" => self.replay(words).await?,
            "put" => self.put(words).await?,
            "cut-put" => self.cut_put(words).await?,
            "get" => self.get(words).await?,
            "head" => self.head(words).await?,
            "delete" => self.delete(words).await?,
            "read-some" => self.read_some(words).await?,
            "close" => self.close(words)?,
            "request" => self.request(words).await?,
            "corrupt" => self.corrupt(words)?,
            "lose" => self.lose(words)?,
            "any-lost" => self.any_lost(words).await?,
            "placed" => self.placed(words).await?,
            "share" => self.share(words)?,
            "simulate" => self.simulate(words)?,
            "inspect" => self.inspect(words).await?,
            "chunk-sizes" => self.chunk_sizes(words)?,
            "chunk-names" => self.chunk_names(words)?,
            "expect" => self.expect(words).await?,
            "wait-until" => self.wait_until(words).await?,
            "repeat" => self.repeat(words).await?,
            "parallel" => self.parallel(words).await?,
            _ => self.value(words).await?,
        };

        Ok(Some(response))
    }

    /// Runs a query and returns its response: a number, a chunk id or a process.
    async fn value(&mut self, words: &Words) -> Result<String, DemoError> {
        match words.verb() {
            "chunk" => self.chunk(words),
            "holder" => self.holder(words),
            "home" => self.home(words),
            "leader" => self.leader().await.map(|who| who.to_string()),
            "follower" => self.follower().await.map(|who| who.to_string()),
            "status" if words.get("since").is_none() => self.status(words).await,
            _ => self.number(words).await.map(|number| number.to_string()),
        }
    }

    async fn number(&mut self, words: &Words) -> Result<u64, DemoError> {
        if let Some(servers) = &self.servers {
            return servers.number(words).await;
        }
        match words.verb() {
            "files" => self.files(words),
            "copies" => self.copies_of(words),
            "confirmed" => self.confirmed(words),
            "spread" => self.spread(words),
            "shared" => self.in_both(words).map(|(shared, _)| shared),
            "own" => self.in_both(words).map(|(_, own)| own),
            "domains" => self.domains(words),
            "distinct-chunks" => self.distinct_chunks(),
            "nodes" => {
                let nodes = self.cluster.admin()?.fetch(&STATUS).await?.nodes;
                Ok(nodes
                    .iter()
                    .filter(|node| node.health == domain::view::Health::Up)
                    .count() as u64)
            }
            "degraded" => Ok(self.cluster.admin()?.fetch(&STATUS).await?.degraded),
            "chunks" => Ok(self.cluster.admin()?.fetch(&META_INFO).await?.info.chunks),
            "misplaced" => Ok(self.cluster.admin()?.fetch(&STATUS).await?.misplaced),
            "objects" => Ok(self.cluster.admin()?.fetch(&META_INFO).await?.info.objects),
            "failures" => self.failures(words).await,
            "status" => self.status_number(words).await,
            "metric" => self.metric(words).await,
            "safe" => self.safe().await,
            "planned" => self.planned(words).await,
            "leaders" => Ok(self.current_leaders().await.len() as u64),
            "voters" => {
                let members = self.cluster.admin()?.coordinators().await?;
                Ok(members.iter().filter(|member| member.voter).count() as u64)
            }
            "term" => Ok(self.cluster.admin()?.fetch(&STATUS).await?.consensus.term),
            "keys" => Ok(self.cluster.admin()?.fetch(&URL_KEYS).await?.kids.len() as u64),
            "accepted" => self.accepted(words).await,
            "backups" => self.backups(words),
            "runs" => self.runs(words).await,
            "peak" => self.cluster.peak_bytes(words.word(1)?.parse()?),
            "growth" => {
                let peak = self.cluster.peak_bytes(words.word(1)?.parse()?)?;
                Ok(peak.saturating_sub(words.number("since", 0)?))
            }
            other => Err(DemoError::usage(format!(
                "`{other}` does not return a number"
            ))),
        }
    }

    async fn create_cluster(&mut self, words: &Words) -> Result<String, DemoError> {
        let number = |name: &str, default| {
            let number = u8::try_from(words.number(name, default)?);
            number.map_err(|_| DemoError::usage(format!("expected at most 255 {name}")))
        };

        let shape = Shape {
            nodes: number("nodes", 3)?,
            coordinators: number("coordinators", 0)?,
            gateways: number("gateways", 1)?,
        };

        let settings = self.gateway.clone();
        self.cluster.create(shape, &settings).await?;
        self.learn_registry().await?;

        let Shape {
            nodes,
            coordinators,
            gateways,
        } = shape;
        Ok(match (coordinators, gateways) {
            (0, 1) => format!("{nodes} data nodes and a gateway"),
            (0, _) => format!("{nodes} data nodes, {gateways} gateways that coordinate"),
            _ => format!("{nodes} data nodes, {coordinators} coordinators, gateways: {gateways}"),
        })
    }

    async fn create_servers(&mut self, layout: Layout, words: &Words) -> Result<String, DemoError> {
        let Some(binary) = self.cluster.binary() else {
            return Err(DemoError::usage(
                "servers need real processes: run `kvfs demo` instead",
            ));
        };
        self.servers = Some(Servers::create(binary, layout, settings(words)).await?);
        Ok(match layout {
            Layout::Single => "a is ready".into(),
            Layout::Cluster => "a, b and c are ready".into(),
            Layout::Sites => "a and b are separate stores".into(),
        })
    }

    async fn signal(&mut self, words: &Words) -> Result<String, DemoError> {
        let who: ProcessId = words.word(1)?.parse()?;
        if words.verb() == "start" && self.wiped.contains(&who) {
            self.cluster.spawn(who)?;
            self.killed.remove(&who);
            return Ok("waits to join".into());
        }

        let (signal, becomes) = match words.verb() {
            "start" => {
                self.cluster.start(who).await?;
                self.killed.remove(&who);
                return Ok("serves".into());
            }
            "kill" => (Signal::Kill, "is dead"),
            "stop" => (Signal::Stop, "is stopped"),
            _ => (Signal::Continue, "runs again"),
        };

        self.cluster.signal(who, signal).await?;
        if signal == Signal::Kill {
            self.killed.insert(who);
        }
        // The response must not name the process. The script may have chosen it through a variable,
        // such as the current leader, which differs from run to run.
        Ok(becomes.to_string())
    }

    fn link(&mut self, words: &Words) -> Result<String, DemoError> {
        let (link, becomes) = match words.verb() {
            "cut" => (Link::CutFromPeers, "is cut off from the other coordinators"),
            "unplug" => (Link::Unplugged, "is disconnected"),
            _ => (Link::Whole, "is connected"),
        };
        self.cluster.link(words.word(1)?.parse()?, link)?;
        Ok(becomes.to_string())
    }

    async fn register(&mut self, words: &Words) -> Result<String, DemoError> {
        let address = self.cluster.address(words.word(1)?.parse()?)?;
        let admin = self.cluster.admin()?;
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        let changed = loop {
            let node = WhichNode::new(&address);
            let drain = NodeDrain::new(&address, true);
            let changed = match words.verb() {
                "add-node" => admin.send(&ADD_NODE, &node).await.map(drop),
                "drain-node" => admin.send(&DRAIN_NODE, &drain).await.map(drop),
                "replace-node" => admin.send(&REPLACE_NODE, &node).await.map(drop),
                _ => admin.query(&REMOVE_NODE, &node).await.map(drop),
            };
            // Retry `replace-node`, because the coordinator may not have noticed the node's new
            // data directory yet.
            if changed.is_ok() || words.verb() != "replace-node" || Instant::now() > deadline {
                break changed;
            }
            // waits: for a probe of the node, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        };

        match changed {
            Ok(()) => {
                self.learn_registry().await?;
                Ok(match words.verb() {
                    "drain-node" => "is drained".into(),
                    "replace-node" => "is accepted".into(),
                    _ => format!("{} nodes are registered", self.registry.len()),
                })
            }
            Err(error) if error.kind() == admin_api::AdminErrorKind::Conflict => {
                self.note(error.to_string());
                Ok("refused".into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// `expect QUERY OP NUMBER`: returns `yes`, or what was found.
    async fn expect(&mut self, words: &Words) -> Result<String, DemoError> {
        let (query, operator, limit) = vocabulary::comparison(words)?;
        let found = self.number(&query).await?;
        self.note(format!("found {found}"));
        Ok(if holds(found, &operator, amount(&limit)?) {
            "yes".into()
        } else {
            format!("no: found {found}")
        })
    }

    /// `wait-until QUERY OP NUMBER`: checks repeatedly until it is true, for up to a minute.
    async fn wait_until(&mut self, words: &Words) -> Result<String, DemoError> {
        let (query, operator, limit) = vocabulary::comparison(words)?;
        let limit = amount(&limit)?;
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            // Requests may fail while the cluster recovers, so retry after errors too.
            let found = self.number(&query).await;
            if found
                .as_ref()
                .is_ok_and(|found| holds(*found, &operator, limit))
            {
                return Ok("yes".into());
            }
            if Instant::now() > deadline {
                return found.map(|found| {
                    format!(
                        "not within {} s: found {found}",
                        CONDITION_TIMEOUT.as_secs()
                    )
                });
            }
            // waits: until the script's condition is true, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// `repeat N LINE`: runs the line N times in sequence. `$i` is the number of the round,
    /// starting at 1.
    async fn repeat(&mut self, words: &Words) -> Result<String, DemoError> {
        let mut responses = Vec::new();
        for one in self.rounds(words)? {
            let response = Box::pin(self.perform(&one)).await?;
            responses.push(response.unwrap_or_default());
        }
        Ok(summary(&responses))
    }

    /// `parallel N LINE`: runs the line N times at once.
    async fn parallel(&mut self, words: &Words) -> Result<String, DemoError> {
        let rounds = self.rounds(words)?;
        let responses = match words.word(2)? {
            "put" => self.put_all(&rounds).await?,
            _ => self.get_all(&rounds).await?,
        };
        Ok(summary(&responses))
    }

    fn rounds(&self, words: &Words) -> Result<Vec<Words>, DemoError> {
        let inner = words.after(2);
        let mut rounds = Vec::new();
        for round in 1..=amount(words.word(1)?)? {
            let mut variables = self.variables.clone();
            variables.insert("i".into(), round.to_string());
            rounds.push(inner.with(&variables)?);
        }
        Ok(rounds)
    }
}

/// Returns the `name=value` pairs of a line as settings.
fn settings(words: &Words) -> GatewaySettings {
    let pairs = words.named.iter();
    pairs
        .map(|(name, value)| (name.clone(), plain(value)))
        .collect()
}

/// Converts sizes such as `64KiB` to bytes, which is the format of the settings. Returns other
/// values unchanged.
fn plain(value: &str) -> String {
    match amount(value) {
        Ok(bytes) => bytes.to_string(),
        Err(_) => value.to_string(),
    }
}

fn holds(found: u64, operator: &str, limit: u64) -> bool {
    match operator {
        "=" => found == limit,
        "<" => found < limit,
        "<=" => found <= limit,
        ">" => found > limit,
        _ => found >= limit,
    }
}

/// Counts equal responses, such as `200 x 201; 1 x 503`.
fn summary(responses: &[String]) -> String {
    let mut counted = std::collections::BTreeMap::new();
    for response in responses {
        *counted.entry(response.as_str()).or_insert(0) += 1;
    }
    counted
        .iter()
        .map(|(response, count)| format!("{count} x {response}"))
        .collect::<Vec<_>>()
        .join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_compares_numbers() {
        let table = [
            ("=", [false, true, false]),
            ("<", [true, false, false]),
            ("<=", [true, true, false]),
        ];
        let more = [(">", [false, false, true]), (">=", [false, true, true])];
        for (operator, verdicts) in table.into_iter().chain(more) {
            assert_eq!(
                [4, 5, 6].map(|found| holds(found, operator, 5)),
                verdicts,
                "{operator}"
            );
        }

        assert!(
            vocabulary::COMPARISONS
                .iter()
                .all(|operator| holds(4, operator, 5) != holds(6, operator, 5) || *operator == "=")
        );
    }

    #[test]
    fn summary_counts_and_plain_converts_sizes() {
        let responses: Vec<String> = ["200, a", "503", "200, a"].map(String::from).into();
        assert_eq!(summary(&responses), "2 x 200, a; 1 x 503");
        assert_eq!(
            (plain("64KiB"), plain("500ms")),
            ("65536".into(), "500ms".into())
        );
    }
}
