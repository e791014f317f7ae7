//! `kvfs cluster redundancy`.

use anyhow::Result;
use api::AdminError;
use api::endpoints::{SET_STORE_REDUNDANCY, STORE_REDUNDANCY};
use api::servers::NewRedundancy;
use clap::Args;
use client::HttpAdmin;
use domain::Scheme;
use domain::redundancy::StoreRedundancy;

use super::of_other_role;
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
With auto, the store chooses an erasure code from six disks on. It survives any two disks, and \
any one server of several. Three copies take twice that space, and can be recovered after the \
loss of two servers of three. Existing objects change only with `kvfs bucket rewrite`.")]
pub struct Redundancy {
    /// The new setting: auto, copies, or EC:N for N parity shards.
    setting: Option<StoreRedundancy>,
}

impl Redundancy {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let report = match self.setting {
            None => admin.fetch(&STORE_REDUNDANCY).await,
            Some(setting) => {
                let setting = setting.to_string();
                admin
                    .send(&SET_STORE_REDUNDANCY, &NewRedundancy { setting })
                    .await
            }
        };
        session.show(&report.map_err(of_other_role)?, |out, report| {
            let copies = report.copies;
            write!(out, "{}: new objects get ", report.setting)?;
            match &report.ec {
                Some(scheme) => writeln!(out, "{scheme}, and small ones {copies} copies")?,
                None => writeln!(out, "a copy on each disk, up to {copies}")?,
            }
            if report.is_overridden {
                writeln!(
                    out,
                    "the settings of this server override the choice of the store"
                )?;
            }
            Ok(())
        })
    }
}

/// Returns the steps with which `command` can succeed, although it leaves fewer `disks` than some
/// stripes have shards.
pub(super) async fn steps_to_shrink(admin: &HttpAdmin, disks: usize, command: &str) -> String {
    let report = match admin.fetch(&STORE_REDUNDANCY).await {
        Ok(report) => Some(report),
        // An older server has no such setting.
        Err(AdminError::NotFound(_)) => None,
        Err(error) => {
            return format!(
                "Other ways depend on `kvfs cluster redundancy`, which failed: {error}"
            );
        }
    };
    let too_wide = report.filter(|report| {
        let scheme = report
            .ec
            .as_ref()
            .and_then(|text| text.parse::<Scheme>().ok());
        !report.is_overridden && scheme.is_some_and(|scheme| scheme.shards() > disks)
    });
    let steps = format!("`kvfs bucket rewrite --all --wait`, `{command}`");
    match too_wide {
        Some(report) => format!(
            "Or go back to copies, if the other disks have room for them. Run in this order: \
             `kvfs cluster redundancy copies`, {steps}, `kvfs cluster redundancy {}`",
            report.setting
        ),
        None => format!(
            "Or, once no bucket and no setting asks for that many, run in this order: {steps}"
        ),
    }
}
