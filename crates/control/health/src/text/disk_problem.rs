//! The reasons why the leader does not use a disk, with the advice for each kind of deployment.

use domain::registry::LossCause;
use domain::sentences;

use super::deployment::Deployment;

/// The reason why a disk does not count as up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskProblem {
    /// The registered directory is lost, so its copies count as missing.
    Lost(LossCause),
    /// A directory other than the registered one responds.
    WrongDisk(LossCause, Registration),
    /// Any other error of a probe.
    Other(String),
}

/// What the registry of nodes expects at an address. This decides which commands are suggested to
/// the operator for accepting a different disk there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registration {
    /// The node has a directory whose copies count.
    InUse,
    /// The node has no directory yet, and may adopt one with its files.
    Adopting,
    /// The node has no directory yet, and expects an empty one.
    New,
}

impl DiskProblem {
    /// Describes the problem of the disk at `addr`. For `kvfs server`, the text suggests no
    /// commands, because the warning about the disk already has the next step.
    pub fn describe(&self, addr: &str, deployment: &Deployment) -> String {
        let (problem, commands) = match self {
            Self::Other(error) => {
                return match deployment {
                    Deployment::Roles => error.clone(),
                    Deployment::Servers(_) => {
                        deployment.stored_error(&sentences::node_error_for_servers(error))
                    }
                };
            }
            Self::Lost(LossCause::Silent) => (
                "it was given up while it did not respond; its replicas are created again on other \
                 disks. It is accepted when it responds with the same directory"
                    .into(),
                format!(
                    "after a new disk, run `kvfs node replace {addr}`, or after the repair `kvfs \
                     node remove {addr}`"
                ),
            ),
            Self::Lost(cause) => (
                unused(cause, deployment),
                format!("its replicas count as missing until `kvfs node replace {addr}`"),
            ),
            Self::WrongDisk(cause @ LossCause::OtherCluster { .. }, _) => {
                return format!(
                    "{}; if this coordinator has lost its metadata, mount or restore it. Otherwise \
                     bring the right directory back. This one may have the only copies of that \
                     cluster, so keep it",
                    unused(cause, deployment)
                );
            }
            Self::WrongDisk(cause, registration) => (
                unused(cause, deployment),
                ways_to_accept(cause, *registration, addr),
            ),
        };
        match deployment {
            Deployment::Roles => format!("{problem}; {commands}"),
            Deployment::Servers(_) => problem,
        }
    }

    /// Describes the recorded `loss` of a disk together with the problem of its last probe.
    pub fn describe_both(
        loss: Option<LossCause>,
        now: Option<&Self>,
        addr: &str,
        deployment: &Deployment,
    ) -> Option<String> {
        let Some(lost) = loss.map(Self::Lost) else {
            return now.map(|now| now.describe(addr, deployment));
        };
        // On a server, the warning about the disk already says that it has failed or is missing.
        let adds_something = |now: &&Self| match now {
            Self::Other(_) => matches!(deployment, Deployment::Roles),
            _ => **now != lost,
        };
        let text = lost.describe(addr, deployment);
        Some(match now.filter(adds_something) {
            Some(now) => format!("{text}. Now: {}", now.describe(addr, deployment)),
            None => text,
        })
    }
}

fn unused(cause: &LossCause, deployment: &Deployment) -> String {
    match deployment {
        Deployment::Roles => format!("not this node: {cause}"),
        Deployment::Servers(_) => format!("kvfs does not use this disk: {cause}"),
    }
}

fn ways_to_accept(cause: &LossCause, registration: Registration, addr: &str) -> String {
    match (cause, registration) {
        (LossCause::OtherNode { .. }, Registration::New) => format!(
            "if it is a copy of that directory, run `kvfs node remove {addr}`. If that node was \
             removed, `kvfs node replace {addr}` accepts it. Otherwise `kvfs node move` tells \
             where that node is now"
        ),
        (_, Registration::New | Registration::Adopting) => format!(
            "`kvfs node replace {addr}` accepts it with its files, or `kvfs node move` tells where \
             that node is now"
        ),
        (_, Registration::InUse) => format!(
            "bring its directory back, or accept the loss of what was in it with `kvfs node \
             replace {addr}`"
        ),
    }
}
