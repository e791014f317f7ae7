//! Stores the settings that a plan for a bucket changes: all of them, or none.

use axum::http::Method;
use iam::access::PublicAccess;
use iam::access::acl::Acl;
use iam::access::policy::digest;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::plans::access::{OLD_POLICY, Outcome};
use s3_wire::xml::{NAMESPACE, XmlWriter};

use crate::service::plans::steps::{Step, Steps};

/// One S3 request. `None` stands for a setting that is absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Write {
    /// Replaces the policy, if its text is still `old`.
    Policy {
        old: Option<String>,
        new: Option<String>,
    },
    Acl(Acl),
    Block(Option<PublicAccess>),
}

/// A write, and the one that takes it back if a later write fails.
#[derive(Debug)]
pub(super) struct Reversible {
    pub write: Write,
    pub undo: Option<Write>,
}

/// Sends the writes in order. If one fails, takes the earlier ones back.
pub(super) async fn apply(steps: &Steps<'_>, writes: &[Reversible]) -> Result<Outcome> {
    for (done, next) in writes.iter().enumerate() {
        let Err(error) = send(steps, &next.write).await else {
            continue;
        };
        for earlier in writes[..done].iter().rev() {
            if let Some(undo) = &earlier.undo
                && let Err(second) = send(steps, undo).await
            {
                let message = format!(
                    "{} A part of the change was made, and could not be taken back: {}",
                    error.message, second.message
                );
                return Err(S3Error::new(Code::InvalidBucketState, message));
            }
        }
        return match error.code {
            Code::ConcurrentModification | Code::OperationAborted => Ok(Outcome::Skipped),
            _ => Err(error),
        };
    }
    Ok(Outcome::Applied)
}

async fn send(steps: &Steps<'_>, write: &Write) -> Result<()> {
    let mut seen = None;
    let (subresource, document) = match write {
        Write::Policy { old, new } => {
            seen = Some(digest(old.as_deref()));
            ("policy", new.clone())
        }
        Write::Acl(acl) => {
            let document =
                XmlWriter::document("AccessControlPolicy", NAMESPACE, |xml| acl.write(xml));
            ("acl", Some(document))
        }
        Write::Block(block) => ("publicAccessBlock", block.map(PublicAccess::document)),
    };
    let precondition = seen.as_deref().map(|seen| (OLD_POLICY, seen));
    let step = Step {
        method: document.as_ref().map_or(Method::DELETE, |_| Method::PUT),
        query: &[(subresource, "")],
        headers: precondition.as_slice(),
        body: document.unwrap_or_default().into(),
        ..Step::default()
    };
    steps.s3(step).await.map(drop)
}
