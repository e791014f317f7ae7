//! The binary: servers and client commands. It reads arguments and settings, and calls the
//! crates `server` and `cli`.

mod args;
mod commands;
mod help;
#[cfg(test)]
mod interface;
#[cfg(test)]
mod reference;
mod roles;
mod runtime;
mod settings;
mod signals;
mod systemd;
mod variables;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;

use bootstrap::log_queue;
use clap::{ArgMatches, FromArgMatches};
use cli::terminal::Filter;

use crate::args::{CertsVerb, Cli, ConfigVerb, LogFormat, Verb};
use crate::commands::{config_show, demo, lab, manual, owner, serve, server};
use crate::roles::config::{coord, dn, edge};
use crate::roles::{certs, processes, up};
use crate::settings::Read;
use crate::variables::ignored;

/// The server uses mimalloc, because many threads allocate and free chunk buffers. The system's
/// allocator would fragment that memory, whereas mimalloc returns it to the system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The log filter of a server on a terminal. It hides the startup messages that would bury the
/// server's banner.
const ON_TERMINAL: &str = "info,consensus=warn,coord=warn";

fn main() -> ExitCode {
    let code = start().unwrap_or_else(|error| report(&error));
    log_queue::flush();
    code
}

fn start() -> anyhow::Result<ExitCode> {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let program = words.next().unwrap_or_default();
    let name = Path::new(&program).file_name().unwrap_or_default();
    let words: Vec<_> = words.collect();
    if name == minio::mc::NAME {
        // The configuration file of `mc` contains secrets.
        keep_files_private();
        return runtime::block_on(async {
            signals::end_on_signals()?;
            commands::minio::client(&words).await
        });
    }
    if name == minio::wait_for_port::NAME {
        return runtime::block_on(async {
            signals::end_on_signals()?;
            minio::wait_for_port::run(&words)
                .await
                .map(|()| ExitCode::SUCCESS)
        });
    }

    // Treat `minio backup …` as `kvfs backup …`, so that a backup is the same command in the kvfs
    // image and in the MinIO-compatible image.
    let has_minio_name = minio::launch::NAMES.iter().any(|known| name == *known);
    let is_minio = has_minio_name && words.first().is_none_or(|word| word != "backup");
    if let Some(text) = help::of_all(&words).filter(|_| !is_minio) {
        // `kvfs help --all | head` closes the pipe early. That is not an error.
        std::io::stdout().write_all(text.as_bytes()).ok();
        return Ok(ExitCode::SUCCESS);
    }
    let matches = if is_minio {
        help::command().get_matches_from(["kvfs", "server"])
    } else {
        help::command()
            .try_get_matches()
            .unwrap_or_else(|error| help::with_suggestion(error, &words).exit())
    };
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    cli.client.has_other_store = cli.config.is_some();
    bootstrap::system::raise_file_limit();
    if role(&cli.verb).is_some() {
        // Files of a server contain secrets and user data.
        keep_files_private();
    } else if cli.client.client.is_none() {
        owner::follow_server();
    }

    if matches!(cli.verb, Verb::Client(_)) {
        variables::warn_client(&words);
    }
    if role(&cli.verb).is_none() {
        return runtime::block_on(command(cli, &matches));
    }
    if !is_minio {
        let server = prepare_server(&cli);
        return runtime::block_on(run(cli, server, variables::of_process()));
    }
    match commands::minio::translate(&words, &mut cli)? {
        Some(start) => runtime::block_on(run(cli, Some(start.prepared), start.variables)),
        None => Ok(ExitCode::SUCCESS),
    }
}

/// Keeps other users from reading the files that this process creates.
fn keep_files_private() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
}

/// Does the part of `kvfs server` that must run before any thread starts. Returns `None` for other
/// commands.
fn prepare_server(cli: &Cli) -> Option<Read> {
    let Verb::Server {
        disks,
        flags,
        address,
        ..
    } = &cli.verb
    else {
        return None;
    };
    let sources = flags.sources(cli.config.as_deref());
    Some(sources.and_then(|mut sources| {
        let disks = Some(disks.join(",")).filter(|list| !list.is_empty());
        for (name, value) in [("KVFS_DISKS", disks), ("KVFS_ADDR", address.clone())] {
            sources
                .flags
                .extend(value.map(|value| (name.to_string(), value)));
        }
        server::prepare(sources, cli.config.as_deref())
    }))
}

async fn run(
    cli: Cli,
    server: Option<Read>,
    variables: BTreeMap<String, String>,
) -> anyhow::Result<ExitCode> {
    let config = cli.config.as_deref();
    let role = role(&cli.verb).expect("only servers get here");

    if role != "coord" {
        bootstrap::system::avoid_huge_pages();
    }
    let json = cli.log_format == LogFormat::Json;
    let is_watched = role == "server" && !json && std::io::stderr().is_terminal();
    let filter = log_filter(cli.log.as_deref(), role).or(is_watched.then_some(ON_TERMINAL));
    let logging = bootstrap::logging::start(filter, json, role, client::ExternalClient::shared)
        .map_err(anyhow::Error::msg)?;
    if role != "server" {
        variables::warn_about_unknown();
        ignored::refuse_misspelled(role)?;
    }
    platform::background::on_panic(|name| {
        tracing::error!(name, "a background loop panicked, which is a bug; stopping");
        bootstrap::watchdog::exit();
    });
    let outcome = match cli.verb {
        Verb::Server {
            console_address, ..
        } => {
            if console_address.is_some() {
                tracing::warn!(
                    "--console-address does nothing: the console is at /ui/ on the S3 port"
                );
            }
            let prepared = server.expect("each server is prepared");
            server::run(ignored::report(prepared, variables))
        }
        Verb::Up {
            flags,
            processes: false,
        } => up::run(flags.sources(config)?).await,
        Verb::Up {
            flags,
            processes: true,
        } => processes::run(flags.sources(config)?).await,
        Verb::Dn(flags) => serve::role(dn(flags.sources(config)?)).await,
        Verb::Coord { flags, verb: None } => serve::role(coord(flags.sources(config)?)).await,
        Verb::Edge(flags) => serve::role(edge(flags.sources(config)?)).await,
        _ => Ok(ExitCode::SUCCESS),
    };

    logging.close().await;
    outcome
}

/// Runs a command that is not a server.
async fn command(mut cli: Cli, matches: &ArgMatches) -> anyhow::Result<ExitCode> {
    if matches!(cli.verb, Verb::Client(_) | Verb::Coord { .. }) {
        cli.client.learn_own_urls().await;
    }
    let mut out = Filter(std::io::BufWriter::new(std::io::stdout()));
    let session = &mut cli::Session {
        store: &cli.client,
        output: cli.client.output(),
        out: &mut out,
    };

    cli::confirmation::commands::confirm_command(session, matches)?;

    // A demo and the lab handle signals themselves, because they must stop their own processes and
    // servers.
    if !matches!(cli.verb, Verb::Demo { .. } | Verb::Lab { .. }) {
        signals::end_on_signals()?;
    }
    let done = match cli.verb {
        Verb::Demo { name, sabotage } => return demo::run(&name, sabotage, session.output).await,
        Verb::Lab { addr, verb } => lab::run(&addr, verb, session.out).await,
        Verb::Client(command) => command.run(session).await.inspect_err(|error| {
            if let Some(note) = cli.client.note_on_unused_file(error) {
                eprintln!("note: {note}");
            }
        }),
        Verb::Coord {
            verb: Some(verb), ..
        } => verb.run(session).await,
        Verb::Certs {
            verb: CertsVerb::Dev { directory, hosts },
        } => certs::dev(session, &directory, &hosts),
        Verb::Config {
            verb: ConfigVerb::Show { role },
        } => {
            // Show the same warnings as a start of the role.
            let json = cli.log_format == LogFormat::Json;
            bootstrap::logging::start(Some("warn"), json, "config", client::ExternalClient::shared)
                .map_err(anyhow::Error::msg)?;
            if !matches!(role, args::Role::Server) {
                variables::warn_about_unknown();
            }
            config_show::show(session, role, cli.config.as_deref())
        }
        Verb::Version => commands::version::show(session),
        Verb::Completions { shell } => manual::completions(shell, session.out),
        Verb::Man { directory } => manual::pages(&directory, session.out),
        Verb::Server { .. }
        | Verb::Up { .. }
        | Verb::Dn(_)
        | Verb::Coord { .. }
        | Verb::Edge(_) => Ok(()),
    };

    signals::unless_ending().await;

    // It is not an error if the reader of the output has closed the pipe.
    match done.and_then(|()| out.flush().map_err(Into::into)) {
        Err(error) if is_broken_pipe(&error) => Ok(ExitCode::SUCCESS),
        other => other.map(|()| ExitCode::SUCCESS),
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
}

/// Returns the name of the command if it runs a server process, and `None` for all other commands.
fn role(verb: &Verb) -> Option<&'static str> {
    match verb {
        Verb::Server { .. } => Some("server"),
        Verb::Up { .. } => Some("up"),
        Verb::Dn(_) => Some("dn"),
        Verb::Coord { verb: None, .. } => Some("coord"),
        Verb::Edge(_) => Some("edge"),
        _ => None,
    }
}

/// Returns the log filter. `kvfs up` runs in a terminal, so by default it only logs problems there.
fn log_filter<'a>(chosen: Option<&'a str>, role: &str) -> Option<&'a str> {
    chosen.or((role == "up").then_some("warn"))
}

/// Prints an error with its causes and with advice.
fn report(error: &anyhow::Error) -> ExitCode {
    let mut text = format!("error: {error}\n");
    for cause in error.chain().skip(1) {
        text += &format!("cause: {cause}\n");
    }
    if let Some(hint) = cli::hint(error) {
        text += &format!("hint:  {hint}\n");
    }
    // If this fails, the exit code still reports the error.
    Filter(log_queue::Stderr).write_all(text.as_bytes()).ok();
    if processes::is_poisoned(error) {
        return ExitCode::from(platform::poison::EXIT_POISONED);
    }
    ExitCode::from(cli::exit_code(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_up_is_quiet_by_default() {
        assert_eq!(log_filter(None, "up"), Some("warn"));
        assert_eq!(log_filter(Some("info"), "up"), Some("info"));
        assert_eq!(log_filter(None, "edge"), None);
    }
}
