//! `kvfs cluster choose`: resolves a split brain between a recovered store and its old servers.

use admin_api::AdminError;
use admin_api::recovery::{RecoveryRequest, Side};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;

use crate::session::Session;

/// The arguments.
#[derive(Args)]
#[command(after_help = "\
Name the side that you want to keep. With `recovered`, the old servers join the recovered store, \
and the changes that they accepted on their own are lost. With `original`, the old servers \
continue, and ignore the recovered store. These names work only while a server waits for the \
choice.")]
pub struct Choose {
    /// The side to keep, as `kvfs status` prints it: `original`, `recovered`, or the number of its
    /// generation.
    #[arg(value_name = "SIDE", value_parser = request)]
    generation: RecoveryRequest,
}

impl Choose {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let state = recovery::command::call(&session.admin()?, &self.generation).await?;
        let generation = match self.generation {
            RecoveryRequest::ChooseGeneration { generation } => Some(generation),
            _ => state.generation,
        };
        if let Some(failure) = state.failure {
            bail!(AdminError::Conflict(failure));
        }
        let value = json!({ "generation": generation, "result": state.step });
        session.show(&value, |out, _| writeln!(out, "{}", state.step))
    }
}

fn request(text: &str) -> Result<RecoveryRequest, &'static str> {
    let side = match text {
        "original" => Side::Original,
        "recovered" => Side::Recovered,
        number => {
            let generation = number
                .parse()
                .map_err(|_| "expected original, recovered, or the number of a generation")?;
            return Ok(RecoveryRequest::ChooseGeneration { generation });
        }
    };
    Ok(RecoveryRequest::KeepSide { side })
}
