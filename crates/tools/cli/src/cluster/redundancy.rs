//! `kvfs cluster redundancy`.

use admin_api::endpoints::{SET_STORE_REDUNDANCY, STORE_REDUNDANCY};
use admin_api::status::servers::NewRedundancy;
use anyhow::Result;
use clap::Args;
use domain::redundancy::StoreRedundancy;

use super::of_other_role;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
With auto, the store chooses an erasure code once it has six disks. The code survives the loss of \
any two disks, or of any one server of several. Three copies take twice as much space as 4+2, but \
can be recovered after the loss of two servers out of three. Existing objects change only when \
you run `kvfs bucket rewrite`.")]
pub struct Redundancy {
    /// The new setting: auto, copies, EC:N for N parity shards, or a scheme such as 3+2.
    setting: Option<StoreRedundancy>,
}

impl Redundancy {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let report = match self.setting {
            None => admin.fetch(&STORE_REDUNDANCY).await,
            Some(setting) => {
                let new = NewRedundancy::lasting(setting.to_string());
                admin.send(&SET_STORE_REDUNDANCY, &new).await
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
            if let Some(usual) = &report.usual_setting {
                writeln!(
                    out,
                    "`kvfs disk remove` has chosen this setting for a conversion, and returns to \
                     {} when it is done",
                    OneLine(usual)
                )?;
            }
            Ok(())
        })
    }
}
