//! Says which coordinator leads, and which others could take its place.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::MetaError;
use consensus::MemberStatus;

use super::{Core, probes};

/// Interval at which an operator's long request checks that a majority still responds. It is about
/// the time after which [`consensus::Group::leads_a_majority`] notices a silent majority.
const MAJORITY_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The coordinator that leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// This coordinator.
    Local,
    /// The coordinator at this address.
    Remote(String),
    /// No leader is known.
    Unknown,
}

impl Core {
    /// Returns the term in which this coordinator leads, or an error that names the leader.
    pub fn term(&self) -> Result<u64, MetaError> {
        self.leader_term.get().ok_or_else(|| MetaError::NotLeader {
            leader: self.other_leader(),
        })
    }

    /// Runs `work`, and gives it up if no majority responds any more. A leader that is cut off
    /// keeps its role, so work that waits for a commit or for a lease would wait until the link
    /// returns.
    pub async fn unless_cut_off<T, E: From<MetaError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let cut_off = async {
            loop {
                tokio::time::sleep(MAJORITY_CHECK_EVERY).await;
                // A majority may only be late, so let a confirmed read decide.
                if !self.group.leads_a_majority()
                    && let Err(error) = self.read_any().await
                {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            outcome = work => outcome,
            error = cut_off => Err(error.into()),
        }
    }

    /// Returns which coordinator leads, as far as this one knows.
    pub fn leader(&self) -> Leader {
        if self.leader_term.get().is_some() {
            return Leader::Local;
        }
        self.other_leader().map_or(Leader::Unknown, Leader::Remote)
    }

    /// Returns the address of the leader if another coordinator leads.
    pub(super) fn other_leader(&self) -> Option<String> {
        let leadership = self.group.leadership();
        leadership
            .leader
            .filter(|_| !leadership.mine)
            .map(|(_, address)| address)
    }

    /// Returns whether this coordinator leads, and has finished the changes that it makes at the
    /// start of its term.
    pub fn has_begun_term(&self) -> bool {
        self.leader_term.get().is_some()
    }

    /// Returns whether the Raft group has only one voter.
    pub fn is_sole_voter(&self) -> bool {
        self.group
            .members()
            .iter()
            .filter(|member| member.voter)
            .count()
            == 1
    }

    /// Returns whether a member has enough free space to accept puts as the leader, as far as that
    /// is known.
    pub fn has_space(&self, member: &MemberStatus) -> bool {
        if member.leader {
            !self.full.load(Ordering::Relaxed)
        } else {
            member
                .free_bytes
                .is_none_or(|free| free >= self.settings.reserve_bytes)
        }
    }

    /// Returns the other voters that respond to this leader, and could serve in its place.
    pub fn successors(&self) -> Vec<MemberStatus> {
        let mut members = self.group.members();
        members.retain(|member| {
            let responds = member
                .silent_for
                .is_some_and(|silent| silent < probes::PROBE_TIMEOUT);
            let has_space = member.free_bytes.is_some() && self.has_space(member);
            member.voter && !member.leader && responds && has_space && member.rolled_back.is_none()
        });
        members
    }
}
