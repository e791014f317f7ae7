//! Adds, promotes, removes and replaces members while the group runs.
//!
//! A new coordinator starts as a *learner*: it gets the log, or first a snapshot, but has no vote.
//! It is promoted when it has nearly all entries, so that the group never waits for it. Its id is
//! made from a committed log index, so no other member ever has the same id. The vote of a failed
//! member moves to its replacement in a single change (joint consensus: Raft, §6), so that the
//! number of voters stays the same.
//!
//! No change of the voters begins unless a majority of the new voters responds. Raft uses a new
//! membership as soon as it is in the log, so without that majority the group could neither
//! complete the change nor take it back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use meta::Command;
use openraft::ChangeMembers;
use openraft::async_runtime::Instant as _;
use openraft::errors::{ClientWriteError, RaftError};

use crate::error::ProposeError;
use crate::group::Group;
use crate::raft::metrics;
use crate::raft::regression::RegressionCause;
use crate::raft::running::spawn_uncancellable;
use crate::raft::transport;
use crate::types::{Node, TypeConfig};
use crate::wire::{MemberState, Message, PeerResponse};

/// Number of entries that a learner may lack when it is promoted. They are sent in a fraction of a
/// second.
const CLOSE: u64 = 2_000;

/// Offset that is added to a log index to get a member id. It avoids the ids of the first members,
/// which count from 1.
const DRAWN: u64 = 1_000;

/// Time in which a new coordinator must respond.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval between checks for the responses of other coordinators.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A member, as the leader knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its id.
    pub node: u64,
    /// Its address.
    pub address: String,
    /// `true` if it votes.
    pub voter: bool,
    /// `true` if it leads.
    pub leader: bool,
    /// The last entry that it is known to have; `None` if this is unknown, for example on a
    /// follower.
    pub matched: Option<u64>,
    /// The reason why it must be replaced, if it has lost entries that it acknowledged.
    pub rolled_back: Option<String>,
    /// Time since its last response to this leader; `None` if there was none.
    pub silent_for: Option<Duration>,
    /// Free bytes on its disk, if the leader knows them.
    pub free_bytes: Option<u64>,
    /// `true` if its tables differ from those of another member.
    pub differs: bool,
}

impl MemberStatus {
    /// Returns the name of this coordinator's server. `None` for a separate role.
    pub fn server(&self) -> Option<&str> {
        domain::member::server_of(&self.address)
    }

    /// Returns why the member must be replaced, if a regression has excluded it from the group.
    pub fn regression_cause(&self) -> Option<RegressionCause> {
        self.rolled_back
            .as_deref()
            .map(RegressionCause::parse_stored)
    }
}

/// The reason why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// Another process is the leader, or there is no leader.
    #[error("this process is not the leader: {0}; ask the leader")]
    NotLeader(String),
    /// The change is not possible.
    #[error("{0}")]
    Refused(String),
    /// The change may have begun. The caller should list the members and try again.
    #[error("the membership change did not complete: {0}; check the members and try again")]
    Unfinished(String),
}

impl Group {
    /// Returns the members, ordered by id.
    pub fn members(&self) -> Vec<MemberStatus> {
        metrics::read(&self.inner.raft.metrics(), |now| {
            let membership = now.membership_config.membership();
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            let matched = |id: &u64| match now.replication.as_ref() {
                _ if *id == now.id => now.last_log_index,
                Some(replication) => replication
                    .get(id)
                    .and_then(|at| at.as_ref().map(|at| at.index())),
                None => None,
            };

            let silent_for = |id: &u64| match now.heartbeat.as_ref() {
                _ if *id == now.id => Some(Duration::ZERO),
                heard => Some(heard?.get(id)?.as_ref()?.elapsed()),
            };

            let status = |(id, node): (&u64, &Node)| MemberStatus {
                node: *id,
                address: node.addr.clone(),
                voter: voters.contains(id),
                leader: now.current_leader == Some(*id),
                matched: matched(id),
                silent_for: silent_for(id),
                free_bytes: self.inner.comparison.state_of(*id).0,
                differs: self.inner.comparison.state_of(*id).1,
                rolled_back: if *id == now.id {
                    self.inner.regression.reason()
                } else {
                    self.inner.followers.regression_reason(*id)
                },
            };

            membership.nodes().map(status).collect()
        })
    }

    /// Adds the coordinator at `address` as a learner and returns its id. The coordinator must have
    /// no metadata yet, or be a former member of this group.
    pub fn add_member<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<u64, MembersError>> {
        Box::pin(async move {
            // Add one member at a time. Two concurrent proposals could share a log index, and would
            // then get the same id.
            let _turn = self.inner.taking_in.lock().await;
            self.must_lead()?;
            let members = self.members();
            let others = self.inner.member.transport.as_ref();
            let state =
                match transport::send_request(others, address, &Message::GetState, PEER_TIMEOUT)
                    .await
                {
                    Ok(PeerResponse::State(state)) => state,
                    Ok(other) => {
                        return Err(MembersError::Refused(format!(
                            "{address} does not respond as a coordinator: {other:?}"
                        )));
                    }
                    Err(error) => return Err(MembersError::Refused(error.to_string())),
                };

            let node = match state {
                MemberState::Member(key, node) if key == self.key() => {
                    if members.iter().any(|member| member.node == node) {
                        return Err(MembersError::Refused(format!(
                            "{address} is already a member, with id {node}"
                        )));
                    }
                    node
                }
                MemberState::Member(key, _) => {
                    return Err(MembersError::Refused(format!(
                        "{address} belongs to cluster {:032x} in generation {}, not to this one. \
                        Its directory may have the only copy of that metadata: keep it, and start \
                        the coordinator on a new one",
                        key.cluster, key.generation
                    )));
                }
                MemberState::Uninitialized(_) => {
                    let drawn = self
                        .propose(vec![Command::Barrier])
                        .await
                        .map_err(|error| self.not_changed(&error))?;
                    let node = DRAWN + drawn.index;
                    let told = transport::send_request(
                        others,
                        address,
                        &Message::Join(self.key(), node),
                        PEER_TIMEOUT,
                    )
                    .await;
                    told.map_err(|error| MembersError::Refused(error.to_string()))?;
                    node
                }
            };

            self.change(ChangeMembers::AddNodes([(node, Node::new(address))].into()))
                .await?;
            Ok(node)
        })
    }

    /// Lets a learner vote.
    pub fn promote_member(&self, node: u64) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            self.must_lead()?;
            self.must_be_close(node)?;
            self.must_know_the_log(node).await?;
            self.must_keep_majority(|member| member.voter || member.node == node)
                .await?;
            self.change(ChangeMembers::AddVoterIds([node].into())).await
        })
    }

    /// Removes a member. Fails if it is the last voter.
    pub fn remove_member(&self, node: u64) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            self.must_lead()?;
            let member = self.member(node)?;
            let others = self
                .members()
                .iter()
                .filter(|other| other.voter && other.node != node)
                .count();
            if member.voter && others == 0 {
                return Err(MembersError::Refused(format!(
                    "coordinator {node} is the only voter, and the metadata needs at least one; \
                     add another voter first"
                )));
            }

            if member.voter {
                self.must_keep_majority(|other| other.voter && other.node != node)
                    .await?;
                self.change(ChangeMembers::RemoveVoters(BTreeSet::from([node])))
                    .await?;
            }

            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([node])))
                .await
        })
    }

    /// Lets the learner `new` vote in place of `old`, which is removed.
    pub fn replace_member(&self, old: u64, new: u64) -> BoxFuture<'_, Result<(), MembersError>> {
        Box::pin(async move {
            self.must_lead()?;
            self.member(old)?;
            self.must_be_close(new)?;
            self.must_know_the_log(new).await?;
            self.must_keep_majority(|member| {
                (member.voter || member.node == new) && member.node != old
            })
            .await?;
            let nodes = BTreeMap::from([(new, Node::new(self.member(new)?.address))]);
            let removed = ChangeMembers::RemoveVoters(BTreeSet::from([old]));
            self.change(ChangeMembers::Batch(vec![
                ChangeMembers::AddVoters(nodes),
                removed,
            ]))
            .await?;
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([old])))
                .await
        })
    }

    /// Records the address of a member.
    pub(crate) async fn set_address(&self, node: u64, address: &str) -> Result<(), MembersError> {
        self.change(ChangeMembers::SetNodes([(node, Node::new(address))].into()))
            .await
    }

    fn member(&self, node: u64) -> Result<MemberStatus, MembersError> {
        let found = self
            .members()
            .into_iter()
            .find(|member| member.node == node);
        found.ok_or_else(|| {
            MembersError::Refused(format!(
                "there is no coordinator with number {node} in this group"
            ))
        })
    }

    fn must_lead(&self) -> Result<(), MembersError> {
        let leadership = self.leadership();
        if leadership.mine {
            Ok(())
        } else {
            Err(MembersError::NotLeader(
                leadership
                    .leader
                    .map_or("nobody does".into(), |(_, address)| {
                        format!("{address} does")
                    }),
            ))
        }
    }

    fn must_be_close(&self, node: u64) -> Result<(), MembersError> {
        let last = self.status().last_log;
        let lacks = last - self.member(node)?.matched.unwrap_or(0).min(last);
        if lacks > CLOSE {
            Err(MembersError::Refused(format!(
                "coordinator {node} is still {lacks} entries behind; wait until it has caught up"
            )))
        } else {
            Ok(())
        }
    }

    /// Fails unless the release that `node` runs knows all kinds of commands in the log. The leader
    /// assumes that every voter does, so it must be checked before a promotion. This waits briefly,
    /// because a new learner reports its command level only with its first response.
    async fn must_know_the_log(&self, node: u64) -> Result<(), MembersError> {
        let level = self.recorded_level();
        let deadline = tokio::time::Instant::now() + PEER_TIMEOUT;
        let reported = || {
            self.inner
                .followers
                .level(node)
                .unwrap_or(meta::LOWEST_LEVEL)
        };
        while node != self.node() && reported() < level {
            if tokio::time::Instant::now() >= deadline {
                return Err(MembersError::Refused(format!(
                    "coordinator {node} does not respond, or its version does not know level \
                    {level} of the metadata: start or upgrade it first"
                )));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Fails unless more than half of the members that `will_vote` respond.
    ///
    /// Only responses to messages that are sent from now on count, because an operator may have
    /// stopped a member a moment ago.
    async fn must_keep_majority(
        &self,
        will_vote: impl Fn(&MemberStatus) -> bool,
    ) -> Result<(), MembersError> {
        let begun = tokio::time::Instant::now();
        let timeout = PEER_TIMEOUT + 2 * self.inner.settings.timers.heartbeat;
        loop {
            self.must_lead()?;
            let waited = begun.elapsed();
            let voters = self.members().into_iter().filter(&will_vote);
            let (working, absent): (Vec<_>, Vec<_>) = voters.partition(|voter| {
                voter.rolled_back.is_none() && voter.silent_for.is_some_and(|time| time <= waited)
            });
            if working.len() > absent.len() {
                return Ok(());
            }
            if waited >= timeout {
                let absent: Vec<_> = absent.into_iter().map(|voter| voter.address).collect();
                return Err(MembersError::Refused(format!(
                    "this change would stop the store, because only {} of the {} voters would be \
                    working afterwards. First start or remove {}",
                    working.len(),
                    working.len() + absent.len(),
                    absent.join(" and ")
                )));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Makes one change. A member that loses its vote stays as a learner.
    async fn change(&self, change: ChangeMembers<u64, Node>) -> Result<(), MembersError> {
        let raft = self.inner.raft.clone();
        let changed =
            spawn_uncancellable(async move { raft.change_membership(change, true).await }).await;
        match changed.map_err(|lost| MembersError::Unfinished(lost.to_string()))? {
            Ok(changed) => {
                // Waits until the new members are visible to the next request.
                let seen = |now: &openraft::RaftMetrics<TypeConfig>| {
                    now.membership_config.log_id().as_ref() >= Some(&changed.log_id)
                };
                let waited = self
                    .inner
                    .raft
                    .wait(Some(PEER_TIMEOUT))
                    .metrics(seen, "the change is seen here")
                    .await;
                waited
                    .map(drop)
                    .map_err(|error| MembersError::Unfinished(error.to_string()))
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(elsewhere))) => {
                Err(MembersError::NotLeader(elsewhere.to_string()))
            }
            Err(RaftError::<TypeConfig, _>::APIError(ClientWriteError::ChangeMembershipError(
                why,
            ))) => Err(MembersError::Refused(why.to_string())),
            Err(error) => Err(MembersError::Unfinished(error.to_string())),
        }
    }

    fn not_changed(&self, error: &ProposeError) -> MembersError {
        match error {
            ProposeError::Unavailable(why) => MembersError::NotLeader(why.clone()),
            other => MembersError::Unfinished(other.to_string()),
        }
    }
}
