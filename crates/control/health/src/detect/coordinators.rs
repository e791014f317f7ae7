//! Finds the problems of the members of the Raft group, and of the copies of its log.

use admin_api::status::ClusterStatus;

use crate::facts::MemberFacts;
use crate::problem::Problem;

/// Returns the worst problem of a member.
pub(super) fn of_member(member: &MemberFacts) -> Option<Problem> {
    let address = member.address.clone();
    if let Some(absence) = member.absence.clone() {
        return Some(Problem::CoordinatorDown { address, absence });
    }
    if member.differs {
        return Some(Problem::CoordinatorDiffers(address));
    }
    (member.refuses_uploads || member.is_below_reserve).then_some(Problem::CoordinatorFull {
        address,
        refuses_uploads: member.refuses_uploads,
    })
}

pub(super) fn of_log_replicas(status: &ClusterStatus) -> Option<Problem> {
    let report = status.log_replicas.as_ref()?;
    Some(Problem::LogReplicaDegraded {
        is_on_disks: !report.disks.is_empty(),
        error: report.problem.clone()?,
    })
}
