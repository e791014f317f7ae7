//! `kvfs rm`.

use anyhow::Result;
use clap::Args;
use serde_json::json;

use crate::objects::target::RemotePath;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Remove an object.
#[derive(Args)]
pub struct Rm {
    /// BUCKET/KEY.
    object: String,
}

impl Rm {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let target = RemotePath::object(&self.object)?;
        let native = session.native()?;
        native.delete(&target.bucket, &target.key).await?;
        let name = self.object;
        session.show(&json!({ "removed": name }), |out, _| {
            writeln!(out, "removed {}", OneLine(&name))
        })
    }
}
