//! Parses the command line of `minio`.

use anyhow::{Context, Result, bail, ensure};

const HELP: &str = "\
This is kvfs, with the command line of MinIO. It is not made by MinIO.

Usage: minio server [FLAGS] [DIRECTORY...]

  --address ADDRESS          where to listen (default :9000)
  --console-address ADDRESS  a second address, for the console
  --certs-dir, -S DIRECTORY  use TLS if it has public.crt and private.key (default ~/.minio/certs)
  --check                    only read MinIO's drives, and print what their copy needs
  --prepare                  copy the objects beside the running MinIO, and end
  --json                     write the log as JSON
  --quiet, --anonymous       accepted, without effect

`kvfs help --all` lists all other commands.";

/// Flags that change nothing here.
const WITHOUT_EFFECT: [&str; 5] = ["quiet", "q", "anonymous", "compat", "no-compat"];

/// The arguments of `minio server`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Arguments {
    pub directories: Vec<String>,
    pub address: Option<String>,
    pub console_address: Option<String>,
    pub certs_dir: Option<String>,
    pub is_json: bool,
    pub only_checks: bool,
    pub only_prepares: bool,
    /// A text to print, in place of a start.
    pub text: Option<String>,
}

/// Parses the words after the name of the program. Flags can stand anywhere.
pub(super) fn parse(words: &[String]) -> Result<Arguments> {
    let mut arguments = Arguments::default();
    let mut words = words
        .iter()
        .skip_while(|word| word.rsplit('/').next() == Some("minio"));
    let mut config_dir = None;
    let mut plain = Vec::new();
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            plain.push(word.clone());
            continue;
        }
        // Go accepts one dash or two.
        let flag = word.trim_start_matches('-');
        let (name, given) = flag
            .split_once('=')
            .map_or((flag, None), |parts| (parts.0, Some(parts.1)));
        let mut value = || {
            let value = given.or_else(|| words.next().map(String::as_str));
            let value = value.with_context(|| format!("{word} needs a value"))?;
            // A list in a compose file keeps the quotes.
            anyhow::Ok(Some(value.trim_matches(['"', '\'']).to_string()))
        };
        match name {
            "address" => arguments.address = value()?,
            "console-address" => arguments.console_address = value()?,
            "certs-dir" | "S" => arguments.certs_dir = value()?,
            "config-dir" | "C" => config_dir = value()?,
            "check" => arguments.only_checks = true,
            "prepare" => arguments.only_prepares = given != Some("false"),
            "json" => arguments.is_json = given != Some("false"),
            "help" | "h" => arguments.text = Some(HELP.into()),
            "version" | "v" => {
                arguments.text =
                    Some(concat!("kvfs ", env!("CARGO_PKG_VERSION"), ", in place of MinIO").into());
            }
            _ if WITHOUT_EFFECT.contains(&name) => {}
            _ => bail!(
                "kvfs does not support the flag --{name} of MinIO; `minio --help` lists the others"
            ),
        }
    }
    arguments.certs_dir = arguments
        .certs_dir
        .or(config_dir.map(|dir| format!("{dir}/certs")));

    match plain.split_first() {
        _ if arguments.text.is_some() => {}
        None => arguments.text = Some(HELP.into()),
        Some((command, directories)) => {
            ensure!(
                command == "server",
                "kvfs does not support the command {command:?} of MinIO; expected `server`"
            );
            arguments.directories = directories.into();
        }
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Arguments> {
        parse(
            &line
                .split_whitespace()
                .map(String::from)
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn all_spellings_mean_the_same() {
        let expected = Arguments {
            directories: vec!["/data".into()],
            console_address: Some(":9001".into()),
            certs_dir: Some("/c/certs".into()),
            ..Arguments::default()
        };
        for line in [
            "server /data --console-address :9001 --certs-dir /c/certs",
            "minio server --console-address=\":9001\" -S /c/certs --quiet /data",
            "/usr/bin/minio -C /c server -console-address :9001 /data",
        ] {
            assert_eq!(parsed(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn what_would_be_ignored_is_refused() {
        for line in [
            "server /data --ftp address=:21",
            "gateway nas /data",
            "server --address",
        ] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
