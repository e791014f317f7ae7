//! `kvfs config show`.

use std::path::Path;

use anyhow::Result;
use cli::Session;
use cli::output::padded;

use crate::args;
use crate::roles::config::{coord, dn, edge, up};
use crate::settings::{declared, server};
use crate::variables::ignored;

/// Prints each setting of a role and its source.
pub fn show(session: &mut Session<'_>, role: args::Role, config: Option<&Path>) -> Result<()> {
    let sources = declared::sources(config)?;
    let resolved = match role {
        args::Role::Server => {
            let (settings, resolved) =
                ignored::report(server::read(sources), crate::variables::of_process())?;
            settings.announce();
            resolved
        }
        args::Role::Up => up(sources)?.1,
        args::Role::Dn => dn(sources)?.1,
        args::Role::Coord => coord(sources)?.1,
        args::Role::Edge => edge(sources)?.1,
    };

    let json: Vec<_> = resolved
        .iter()
        .map(|one| {
            let source = one.origin.to_string();
            serde_json::json!({ "name": one.name, "value": one.value, "source": source })
        })
        .collect();
    session.show(&json, |out, _| {
        resolved.iter().try_for_each(|one| {
            let value = padded(&one.value, 32);
            writeln!(out, "{:<26} {value} {}", one.name, one.origin)
        })
    })
}
