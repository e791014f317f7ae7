//! Lists and changes the coordinators.

use admin_api::status::{CoordChange, CoordInfo};
use admin_api::{AdminError, endpoints};
use consensus::{Group, MembersError};

use super::routing::Routes;
use crate::events;
use crate::nodes::check_address;
use crate::service::Coordinator;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::MEMBERS, |coordinator, _, _| async move {
            Ok(coordinator.members())
        })
        .serve(
            &endpoints::CHANGE_MEMBERS,
            |coordinator, _, change| async move { coordinator.change_coordinators(&change).await },
        )
}

impl Coordinator {
    /// Lists the coordinators.
    pub fn members(&self) -> Vec<CoordInfo> {
        list(&self.core.group)
    }

    /// Changes the group and returns its new members.
    pub async fn change_coordinators(
        &self,
        change: &CoordChange,
    ) -> Result<Vec<CoordInfo>, AdminError> {
        let before = list(&self.core.group);
        let after = self::change(&self.core.group, change).await?;
        // Ignore a failure to record the event, because the change itself is complete.
        events::record(&self.core, events::of_members(&before, &after))
            .await
            .ok();
        Ok(after)
    }
}

/// Returns the members of the Raft group, ordered by id.
fn list(group: &Group) -> Vec<CoordInfo> {
    let last = group.status().last_log;
    let info = |member: consensus::MemberStatus| CoordInfo {
        node: member.node,
        addr: member.address,
        voter: member.voter,
        leader: member.leader,
        lag: member.matched.map(|matched| last.saturating_sub(matched)),
        rolled_back: member.rolled_back,
    };
    group.members().into_iter().map(info).collect()
}

/// Executes a change. Only the leader can.
async fn change(group: &Group, change: &CoordChange) -> Result<Vec<CoordInfo>, AdminError> {
    if group.is_alone() {
        return Err(AdminError::Conflict(
            "this coordinator was started alone: start it again with COORD_SELF_URL (or \
            EDGE_SELF_URL), so that others can join it"
                .into(),
        ));
    }

    let changed = match change {
        CoordChange::Add { addr } => {
            check_address(addr)?;
            group.add_member(addr).await.map(drop)
        }
        CoordChange::Promote { node } => group.promote_member(*node).await,
        CoordChange::Remove { node } => group.remove_member(*node).await,
        CoordChange::Replace { old, new } => group.replace_member(*old, *new).await,
    };

    changed.map_err(|error| match error {
        MembersError::Refused(why) => AdminError::Conflict(why),
        MembersError::NotLeader(_) | MembersError::Unfinished(_) => {
            AdminError::Unavailable(error.to_string())
        }
    })?;
    Ok(list(group))
}
