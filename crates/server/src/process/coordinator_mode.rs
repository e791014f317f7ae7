//! The consensus group of a coordinator in this process: a group of one, or a member of a larger
//! group.

use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use bootstrap::Secret;
use consensus::{Formation, FormationConfig, Group, NonMember};

use coord::http::{Health, HealthCheck, raft_router};

use crate::config::Member;
use crate::process::environment::Platform;

/// The Raft group of this process's coordinator.
#[derive(Clone)]
pub enum CoordinatorMode {
    /// A group of one.
    Alone(Group),
    /// A member of a larger group.
    Member(Formation),
}

impl CoordinatorMode {
    /// Opens the group. A group of one is recovered before this returns.
    pub async fn open(
        platform: &Platform,
        settings: &consensus::Settings,
        member: Option<&Member>,
        secret: Option<&Secret>,
    ) -> Result<Self> {
        let Some(member) = member else {
            let group = Group::open(
                settings.clone(),
                platform.disk.clone(),
                platform.clock.clone(),
            );
            return Ok(Self::Alone(group.await.with_context(|| opening(settings))?));
        };
        // Convert the metadata of a standalone coordinator into a group member only if no other
        // peers are configured. With other peers, such metadata may be in the wrong directory, or
        // belong to a member that has lost its identity file. Converting it would then create a
        // second group.
        if member.peers.iter().all(|peer| *peer == member.own) {
            grow(platform, settings, &member.own).await?;
        }
        let config = FormationConfig {
            settings: settings.clone(),
            own: member.own.clone(),
            peers: member.peers.clone(),
            transport: platform.raft(secret),
            disk: platform.disk.clone(),
            clock: platform.clock.clone(),
            entropy: platform.entropy.clone(),
            advise: how_to_join,
        };

        let formation = Formation::start(config)
            .await
            .with_context(|| opening(settings))?;
        Ok(Self::Member(formation))
    }

    /// Waits until this process is a member, and returns the group.
    pub async fn group(&self) -> Result<Group> {
        match self {
            Self::Alone(group) => Ok(group.clone()),
            Self::Member(formation) => Ok(formation.joined().await?),
        }
    }

    /// Returns the group, if this process is a member.
    pub fn current(&self) -> Option<Group> {
        match self {
            Self::Alone(group) => Some(group.clone()),
            Self::Member(formation) => formation.group(),
        }
    }

    /// Returns the state for the health endpoints.
    pub fn health(&self) -> HealthCheck {
        let mode = self.clone();
        Arc::new(move || {
            let waiting = match &mode {
                Self::Alone(_) => None,
                Self::Member(formation) => formation.waiting(),
            };
            let group = mode.current();
            let leadership = group
                .as_ref()
                .map(|group| group.leadership())
                .unwrap_or_default();
            let problem = group.as_ref().and_then(|group| group.problem());
            let leads = group.is_some_and(|group| group.leads_a_majority());
            // Do not name a leader unless a majority confirms it.
            let other = leadership
                .leader
                .map(|(_, address)| address)
                .filter(|address| !address.is_empty());
            let leader = other.filter(|_| leads || !leadership.mine);
            let known = leads || leader.is_some();
            let not_ready = waiting
                .or(problem)
                .or_else(|| (!known).then(|| "there is currently no leader".into()));
            Health {
                leads,
                leader,
                not_ready,
            }
        })
    }

    /// Returns the router for messages of other coordinators; `None` for a group of one.
    pub fn raft(&self) -> Option<Router> {
        match self {
            Self::Alone(_) => None,
            Self::Member(formation) => Some(raft_router(formation.clone())),
        }
    }

    /// Waits until storage fails and returns the reason.
    pub async fn failed(&self) -> String {
        match self.group().await {
            Ok(group) => {
                let reason = group.failed().await;
                if group.is_damaged() {
                    format!("{reason}; {}", admin_api::advice::DAMAGED_METADATA)
                } else {
                    reason
                }
            }
            Err(error) => error.to_string(),
        }
    }

    /// Returns `true` if an operator must check the disk before a restart.
    pub fn is_poisoned(&self) -> bool {
        self.current().is_some_and(|group| group.is_poisoned())
    }

    /// Saves the metadata and closes its files.
    pub async fn close(&self) {
        let closed = match self {
            Self::Alone(group) => group.shutdown().await,
            Self::Member(formation) => formation.shutdown().await,
        };
        if let Err(error) = closed {
            tracing::warn!(%error, "failed to save the metadata during shutdown");
        }
    }
}

/// Converts the metadata of a standalone coordinator into a Raft group that other coordinators can
/// join.
pub async fn grow(platform: &Platform, settings: &consensus::Settings, own: &str) -> Result<()> {
    let grown = consensus::grow(
        settings.clone(),
        platform.disk.clone(),
        platform.clock.clone(),
        own,
    );
    grown.await.with_context(|| opening(settings))
}

/// Returns the commands that make the coordinator at `own` a member.
fn how_to_join(situation: NonMember, own: &str) -> String {
    match situation {
        NonMember::Unlisted => "add it with `kvfs coord members add`".into(),
        NonMember::GroupExists => format!(
            "Add it with `kvfs coord members add {own}`, or use `members replace` if it replaces a \
             dead member"
        ),
        NonMember::Addressed => "use `kvfs coord members add` or `replace`".into(),
    }
}

fn opening(settings: &consensus::Settings) -> String {
    format!("opening the metadata in {}", settings.dir.display())
}
