//! Connections to coordinators: from gateways, and from other coordinators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::metadata::VIEW_POLL;
use api::rpc::{self, MetaReply, MetaRequest};
use api::{MetaError, Metadata};
use async_trait::async_trait;
use bytes::Bytes;
use consensus::{Transport, Unreachable};
use tokio::time::timeout;

use crate::network::{Letter, SILENCE};
use crate::node_links::Links;
use crate::power::Process;
use crate::process_id::ProcessId;
use crate::recorder::What;
use crate::watching::{self, name_of};

/// The connection to the coordinators.
#[async_trait]
impl rpc::Transport for Links {
    /// Asks the coordinator that responded last, and then the other coordinators if that one is not
    /// the leader.
    async fn carry(&self, request: MetaRequest) -> Result<MetaReply, MetaError> {
        let mut asked = BTreeSet::new();
        let mut next = self.directory.likely_leader();
        loop {
            asked.insert(next);
            let response = self.send_request(next, request.clone()).await;
            let named = match &response {
                Err(MetaError::NotLeader { leader }) => leader.clone(),
                Err(MetaError::Unavailable { .. } | MetaError::OutcomeUnknown { .. }) => None,
                _ => {
                    self.directory.leads(next);
                    return response;
                }
            };

            let named = named.and_then(|name| self.directory.number_of_coordinator(&name));
            let another = named.filter(|nth| !asked.contains(nth));
            let another = another.or_else(|| self.directory.coordinator_except(&asked));
            let Some(another) = another else {
                return response;
            };
            self.directory.leads(another);
            if matches!(response, Err(MetaError::OutcomeUnknown { .. })) {
                return response;
            }
            next = another;
        }
    }
}

impl Links {
    async fn send_request(&self, nth: usize, request: MetaRequest) -> Result<MetaReply, MetaError> {
        let (changes, to) = (request.changes(), ProcessId::Coordinator(nth));
        let letter = letter_for(&request);
        if !self.network.travel(self.from, to, &letter).await {
            return Err(no_reply(changes, "the request was lost"));
        }
        let (meta, process) = match self.directory.coordinator(nth) {
            Some((meta, process)) if !process.is_over() => (meta, process),
            _ => return Err(no_reply(false, "connection refused")),
        };

        self.directory.count(&request);
        let request = self.directory.tamper(request);
        let again = request.clone();
        // Limit the wait, because a leader without a majority cannot respond.
        let time_limit = if request.is_watch() {
            VIEW_POLL + SILENCE
        } else {
            SILENCE
        };
        let response = tokio::select! {
            biased;
            () = process.ended() => Err(no_reply(changes, "the connection broke")),
            response = timeout(time_limit, rpc::respond_to(&*meta, request)) => {
                response.unwrap_or_else(|_| Err(no_reply(changes, "no answer in time")))
            }
        };

        if process.is_over() {
            return Err(no_reply(changes, "the connection broke"));
        }
        self.record(&again, &response);
        self.perhaps_again(nth, again);
        if self.network.travel(to, self.from, &letter.response()).await {
            response
        } else {
            Err(no_reply(changes, "the response was lost"))
        }
    }

    /// If the network decides to duplicate this request, delivers it again after a delay. Only
    /// changes and lease renewals are duplicated.
    fn perhaps_again(&self, nth: usize, request: MetaRequest) {
        if request.change().is_none() && !matches!(request, MetaRequest::RenewLease(..)) {
            return;
        }

        let to = ProcessId::Coordinator(nth);
        let Some(after) = self.network.echo(self.from, to) else {
            return;
        };
        let links = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Some((meta, process)) = links.directory.coordinator(nth)
                && !process.is_over()
            {
                tokio::select! {
                    biased;
                    () = process.ended() => {}
                    _ = rpc::respond_to(&*meta as &dyn Metadata, request) => {}
                }
            }
        });
    }

    /// Records the events that a coordinator's reply reveals: the progress of the Raft logs, the
    /// health of the nodes, and committed changes.
    fn record(&self, request: &MetaRequest, response: &Result<MetaReply, MetaError>) {
        let recorder = &self.network.recorder;
        if !recorder.is_on() {
            return;
        }
        watching::record_logs(&self.directory, recorder);
        match (request.change(), response) {
            (_, Ok(MetaReply::View(view))) => {
                watching::record_view(&self.directory, view, recorder)
            }
            (Some(change), Ok(MetaReply::Changed(changed))) => {
                recorder.note(What::Entry {
                    index: changed.index,
                    what: name_of(change).into_owned(),
                });
                if changed.outcome.is_ok() {
                    watching::record_change(&self.directory, change, recorder);
                }
            }
            _ => {}
        }
    }
}

/// Describes a request for people who watch the simulation.
fn letter_for(request: &MetaRequest) -> Letter {
    match request.change() {
        Some(change) => Letter::new(name_of(change)),
        None => Letter::routine("metadata"),
    }
}

/// Sends Raft messages to other coordinators. A call is aborted when the sending process ends.
pub(crate) struct RaftLinks {
    pub links: Links,
    pub process: Arc<Process>,
}

#[async_trait]
impl Transport for RaftLinks {
    async fn call(
        &self,
        address: &str,
        request: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, Unreachable> {
        let response = tokio::select! {
            biased;
            () = self.process.ended() => Err("the sender has ended"),
            response = timeout(time_limit, self.exchange(address, request)) => {
                response.unwrap_or(Err("no answer in time"))
            }
        };
        response.map_err(|why| Unreachable {
            to: address.into(),
            why: why.into(),
        })
    }
}

impl RaftLinks {
    async fn exchange(&self, address: &str, request: Bytes) -> Result<Bytes, &'static str> {
        let Links {
            from,
            network,
            directory,
        } = &self.links;
        let nth = directory.number_of_coordinator(address);
        let nth = nth.ok_or("there is no such coordinator")?;
        let to = ProcessId::Coordinator(nth);
        let letter = match consensus::name_of(&request) {
            routine @ ("heartbeat" | "read" | "replicated" | "who are you?") => {
                Letter::routine(routine)
            }
            name => Letter::new(name),
        };

        if !network.travel(*from, to, &letter).await {
            return Err("the request was lost");
        }
        let (formation, process) = directory.formation(nth).ok_or("connection refused")?;
        let response = tokio::select! {
            biased;
            () = process.ended() => return Err("the connection broke"),
            response = formation.handle(request) => response,
        };
        watching::record_logs(directory, &network.recorder);
        if network.travel(to, *from, &letter.response()).await {
            Ok(response)
        } else {
            Err("the response was lost")
        }
    }
}

fn no_reply(may_be_done: bool, reason: &str) -> MetaError {
    let reason = reason.to_string();
    if may_be_done {
        MetaError::OutcomeUnknown { reason }
    } else {
        MetaError::Unavailable { reason }
    }
}
