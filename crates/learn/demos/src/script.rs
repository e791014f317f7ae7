//! Parser for demo scripts.
//!
//! ```text
//! name: replication-survives-a-dead-node
//! alias: alpha
//! principle: what the demo shows, in one sentence
//! source: where the idea was published
//! adr: 002
//! break: one-copy - the gateway keeps one copy of each chunk instead of three
//!
//! # Comments are printed while the demo runs.
//! cluster nodes=3
//!   -> 3 data nodes and a gateway
//! plant kill dn1
//! get photo   [break]
//!   -> 200, 100 bytes, equal
//! ```
//!
//! A command begins with a verb, and responds with one line, which must equal the line after `->`.
//! The `plant` lines are the sabotage, a deliberate fault that shows that the demo can fail. They
//! run only with `--break`, and then the line marked `[break]` must be the one that fails. Long
//! header lines can continue on an indented line.

use crate::vocabulary;
use crate::words::Words;

/// A parsed script.
#[derive(Clone, Debug)]
pub struct Script {
    /// Its path, for error messages.
    pub file: String,
    /// The header.
    pub header: Header,
    /// Comments and commands, in order.
    pub steps: Vec<Step>,
}

impl Script {
    /// Returns whether a line of the script begins with `verb`.
    pub fn uses(&self, verb: &str) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Do(line) => line.words.verb() == verb,
            Step::Say(_) => false,
        })
    }
}

/// The header of a script.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Header {
    /// Name of the demo.
    pub name: String,
    /// Short aliases, separated by `, `. Most are the names of the corresponding demos in an older
    /// Go program that is also called kvfs.
    pub alias: String,
    /// The principle that the demo shows, in one sentence.
    pub principle: String,
    /// Publication that describes the idea.
    pub source: String,
    /// Numbers of the related decision records.
    pub adr: String,
    /// Name of the sabotage.
    pub sabotage: String,
    /// Effect of the sabotage.
    pub sabotage_does: String,
    /// Whether each coordinator needs its own network, so that it can be disconnected (`needs:
    /// networks`).
    pub networks: bool,
}

impl Header {
    /// Returns the aliases one by one.
    pub fn letters(&self) -> impl Iterator<Item = &str> {
        self.alias.split(", ")
    }

    /// Returns whether `name` is the name or an alias of the demo.
    pub fn is_called(&self, name: &str) -> bool {
        self.name == name || self.letters().any(|letter| letter == name)
    }
}

/// A comment or command of a script.
#[derive(Clone, Debug)]
pub enum Step {
    /// Text that is printed while the demo runs.
    Say(String),
    /// A command and its expected response.
    Do(Line),
}

/// A command.
#[derive(Clone, Debug)]
pub struct Line {
    /// Its line number.
    pub number: usize,
    /// Its text in the script.
    pub text: String,
    /// The parsed text.
    pub words: Words,
    /// The expected response. `None` if the verb has none.
    pub response: Option<String>,
    /// Whether this line must fail with the sabotage.
    pub breaks: bool,
}

/// A syntax error in a script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {problem}")]
pub struct ScriptError {
    /// Path of the script.
    pub file: String,
    /// Line number, starting at 1.
    pub line: usize,
    /// The unexpected text, and the syntax that was expected.
    pub problem: String,
}

const MARK: &str = "[break]";
const HEADERS: [&str; 7] = [
    "name",
    "alias",
    "principle",
    "source",
    "adr",
    "break",
    "needs",
];

/// The only value of the header `needs`.
const NETWORKS: &str = "networks";

/// Parses the script `text`. Error messages contain `file`.
pub fn parse(file: &str, text: &str) -> Result<Script, ScriptError> {
    let fail = |line: usize, problem: String| ScriptError {
        file: file.to_string(),
        line,
        problem,
    };

    let lines: Vec<(usize, &str)> = text
        .lines()
        .enumerate()
        .map(|(at, line)| (at + 1, line.trim_end()))
        .collect();

    let head = lines
        .iter()
        .position(|(_, line)| line.is_empty())
        .unwrap_or(lines.len());
    let header = header(&lines[..head]).map_err(|(line, problem)| fail(line, problem))?;

    let mut steps = Vec::new();
    for (number, line) in &lines[head..] {
        add(&mut steps, *number, line.trim()).map_err(|problem| fail(*number, problem))?;
    }
    complete(&steps).map_err(|(line, problem)| fail(line, problem))?;
    Ok(Script {
        file: file.to_string(),
        header,
        steps,
    })
}

fn header(lines: &[(usize, &str)]) -> Result<Header, (usize, String)> {
    let mut values: Vec<(String, String)> = Vec::new();
    for (number, line) in lines {
        if let (Some(more), Some((_, value))) = (line.strip_prefix("  "), values.last_mut()) {
            *value = format!("{value} {}", more.trim());
            continue;
        }
        match line.split_once(": ") {
            Some((name, value)) if HEADERS.contains(&name) => {
                values.push((name.into(), value.trim().into()))
            }
            _ => {
                return Err((
                    *number,
                    format!("found `{line}`, expected one of: {}", HEADERS.join(": , ")),
                ));
            }
        }
    }

    let get = |name: &str| {
        let value = values
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.clone());
        value.ok_or_else(|| (1, format!("the header needs a line `{name}: …`")))
    };

    let networks = match get("needs").as_deref() {
        Ok(NETWORKS) => true,
        Ok(other) => {
            return Err((
                1,
                format!("found `needs: {other}`, expected `needs: {NETWORKS}` or no such line"),
            ));
        }
        Err(_) => false,
    };

    let sabotage = get("break")?;
    let Some((name, does)) = sabotage.split_once(" - ") else {
        return Err((
            1,
            format!("found `break: {sabotage}`, expected `break: name - what it does`"),
        ));
    };

    Ok(Header {
        name: get("name")?,
        alias: get("alias")?,
        principle: get("principle")?,
        source: get("source")?,
        adr: get("adr")?,
        sabotage: name.to_string(),
        sabotage_does: does.to_string(),
        networks,
    })
}

fn add(steps: &mut Vec<Step>, number: usize, line: &str) -> Result<(), String> {
    if line.is_empty() {
        return Ok(());
    }
    if let Some(prose) = line.strip_prefix('#') {
        steps.push(Step::Say(prose.trim().to_string()));
        return Ok(());
    }

    if let Some(response) = line.strip_prefix("->") {
        return match steps.last_mut() {
            Some(Step::Do(line)) if line.response.is_none() => {
                if !vocabulary::verb(line.words.verb()).is_some_and(|verb| verb.responds) {
                    return Err(format!(
                        "found an answer, but `{}` gives none",
                        line.words.verb()
                    ));
                }
                line.response = Some(response.trim().to_string());
                Ok(())
            }
            _ => Err("found an answer, expected a command in the line above it".into()),
        };
    }

    let (text, breaks) = match line.strip_suffix(MARK) {
        Some(text) => (text.trim_end(), true),
        None => (line, false),
    };

    let words = Words::parse(text)?;
    vocabulary::check(&words)?;
    steps.push(Step::Do(Line {
        number,
        text: text.to_string(),
        words,
        response: None,
        breaks,
    }));
    Ok(())
}

/// Checks that every command that responds has an expected response, that there is a `plant` line,
/// and that exactly one line is marked `[break]`.
fn complete(steps: &[Step]) -> Result<(), (usize, String)> {
    let lines = || {
        steps.iter().filter_map(|step| {
            if let Step::Do(line) = step {
                Some(line)
            } else {
                None
            }
        })
    };

    for line in lines() {
        let responds = vocabulary::verb(line.words.verb()).is_some_and(|verb| verb.responds);
        if responds && line.response.is_none() {
            return Err((
                line.number,
                format!(
                    "`{}` needs an expected answer: add a line `-> …` below it",
                    line.text
                ),
            ));
        }
    }

    let marked = lines().filter(|line| line.breaks).count();
    if marked != 1 || !lines().any(|line| line.words.verb() == "plant") {
        return Err((
            1,
            format!("expected a `plant` and one line marked {MARK}, found {marked} marked"),
        ));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str =
        "name: n\nalias: a\nprinciple: p,\n  and more\nsource: s\nadr: 1\nbreak: b - does b\n\n";

    #[test]
    fn parse_reads_header_and_steps() {
        let body = "\
            # Say.\n\
            cluster nodes=3\n  -> 3 data nodes and a gateway\n\
            plant kill dn1\n\
            files dn1 [break]\n-> 0\n";
        let script = parse("x.demo", &format!("{HEAD}{body}")).unwrap();
        assert_eq!(
            (
                script.header.principle.as_str(),
                script.header.sabotage.as_str()
            ),
            ("p, and more", "b")
        );
        let shown = script.steps.iter().map(|step| match step {
            Step::Say(text) => format!("say {text}"),
            Step::Do(line) => format!(
                "{} {} {:?} {}",
                line.number, line.text, line.response, line.breaks
            ),
        });

        let expected = [
            "say Say.",
            "10 cluster nodes=3 Some(\"3 data nodes and a gateway\") false",
            "12 plant kill dn1 None false",
            "13 files dn1 Some(\"0\") true",
        ];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn parse_reports_the_line_of_an_error() {
        let fine = "plant kill dn1\nfiles dn1 [break]\n-> 0\n";
        // (header, body, where, message)
        let table = [
            ("", fine, 1, "the header needs a line `break: …`"),
            (
                "name: n\ncolour: red\n\n",
                fine,
                2,
                "found `colour: red`, expected one of: name",
            ),
            (
                "name: n\nbreak: only-a-name\n\n",
                fine,
                1,
                "expected `break: name - what it does`",
            ),
            (HEAD, "explode\n", 9, "found `explode`, expected one of"),
            (HEAD, "kill dn1\n", 9, "`kill dn1` needs an expected answer"),
            (HEAD, "-> 3\n", 9, "expected a command in the line above"),
            (
                HEAD,
                "kill dn1\n-> a\n-> b\n",
                11,
                "expected a command in the line above",
            ),
            (HEAD, "let x files dn1\n-> 3\n", 10, "`let` gives none"),
            (
                HEAD,
                "files dn1\n-> 0\n",
                1,
                "expected a `plant` and one line marked [break], found 0",
            ),
            (
                HEAD,
                "plant kill dn1\nfiles dn1\n-> 0\n",
                1,
                "one line marked [break], found 0 marked",
            ),
            (
                HEAD,
                "plant kill dn1\nfiles dn1 [break]\n-> 0\nnodes [break]\n-> 3\n",
                1,
                "found 2 marked",
            ),
            (HEAD, "put x text=\"a\n", 9, "missing closing quote"),
        ];
        for (head, body, line, message) in table {
            let head = if head.is_empty() { "name: n\n\n" } else { head };
            let error = parse("x.demo", &format!("{head}{body}")).unwrap_err();
            assert!(
                error.line == line && error.problem.contains(message),
                "{body}: {error}"
            );
            assert!(
                error.to_string().starts_with(&format!("x.demo:{line}: ")),
                "{error}"
            );
        }
    }
}
