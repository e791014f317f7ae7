//! Reports of demos: text while a demo runs, and a summary for programs.

use std::io::{self, Write};

use serde::Serialize;

use crate::oracles::OracleResult;
use crate::script::Header;

/// The result of a demo.
#[derive(Clone, Debug, Serialize)]
pub struct DemoReport {
    /// Name of the demo.
    pub name: String,
    /// Its aliases, such as `mem, nun`.
    pub alias: String,
    /// Whether every response was as expected and all oracles, the general checks at the end of a
    /// demo, succeeded.
    pub passed: bool,
    /// Name of the sabotage, if one was executed. A sabotage is a deliberate fault that must make
    /// the demo fail.
    pub sabotage: Option<String>,
    /// Number of the line that must fail because of the sabotage.
    pub break_line: Option<usize>,
    /// Number of the first line whose response was not as expected.
    pub failed_line: Option<usize>,
    /// Duration.
    pub seconds: f64,
    /// All lines that were executed.
    pub lines: Vec<Done>,
    /// Results of the oracles. Empty if a line failed.
    pub oracles: Vec<OracleResult>,
}

/// The result of a line.
#[derive(Clone, Debug, Serialize)]
pub struct Done {
    /// Its number in the script.
    pub line: usize,
    /// Its text in the script.
    pub text: String,
    /// The same text with the values of its variables. The `$i` of a loop stays.
    #[serde(skip)]
    pub resolved: String,
    /// An equivalent shell command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    /// The response that the script expects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected: Option<String>,
    /// The actual response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
    /// Additional observations that are not compared.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Duration in milliseconds.
    pub ms: u64,
}

impl Done {
    /// Returns whether the response was as expected.
    pub fn passed(&self) -> bool {
        self.expected == self.found
    }
}

/// An event of a running demo, as a listening program receives it.
pub enum Heard<'a> {
    /// A comment of the script.
    Prose(&'a str),
    /// A line was executed.
    Done(&'a Done),
}

/// The receiver of a demo's output: a person, a program or nobody.
pub struct Audience<'a>(Listener<'a>);

enum Listener<'a> {
    People(&'a mut (dyn Write + Send)),
    Program(&'a mut (dyn FnMut(Heard<'_>) + Send)),
    Nobody,
}

impl<'a> Audience<'a> {
    /// Writes the text to `out`.
    pub fn watching(out: &'a mut (dyn Write + Send)) -> Self {
        Self(Listener::People(out))
    }

    /// Calls `hear` for each comment and each line.
    pub fn program(hear: &'a mut (dyn FnMut(Heard<'_>) + Send)) -> Self {
        Self(Listener::Program(hear))
    }

    /// Writes nothing.
    pub fn nobody() -> Self {
        Self(Listener::Nobody)
    }

    /// Writes a line of text for people.
    pub fn tell(&mut self, text: &str) -> io::Result<()> {
        match &mut self.0 {
            Listener::People(out) => writeln!(out, "{text}").and_then(|()| out.flush()),
            Listener::Program(_) | Listener::Nobody => Ok(()),
        }
    }

    fn call(&mut self, heard: Heard<'_>) {
        if let Listener::Program(hear) = &mut self.0 {
            hear(heard);
        }
    }

    pub(crate) fn begin(&mut self, header: &Header, file: &str) -> io::Result<()> {
        self.tell(&format!("{} ({})   {file}", header.name, header.alias))?;
        self.tell(&format!("  principle  {}", header.principle))?;
        self.tell(&format!("  source     {}", header.source))?;
        self.tell(&format!("  ADR        {}\n", header.adr))
    }

    pub(crate) fn sabotage(&mut self, header: &Header) -> io::Result<()> {
        self.tell(&format!(
            "  SABOTAGE   {}: {}\n",
            header.sabotage, header.sabotage_does
        ))
    }

    pub(crate) fn say(&mut self, prose: &str) -> io::Result<()> {
        self.call(Heard::Prose(prose));
        self.tell(&format!("# {prose}"))
    }

    pub(crate) fn done(&mut self, file: &str, done: &Done) -> io::Result<()> {
        self.call(Heard::Done(done));
        self.tell(&done.text)?;
        if let Some(shell) = &done.shell {
            self.tell(&format!("     $ {shell}"))?;
        }
        for note in &done.notes {
            self.tell(&format!("     . {note}"))?;
        }
        match (&done.found, done.passed()) {
            (None, _) => Ok(()),
            (Some(found), true) => self.tell(&format!("  -> {found}   ({} ms)", done.ms)),
            (Some(found), false) => {
                self.tell(&format!("{file}:{}: DEVIATION", done.line))?;
                self.tell(&format!(
                    "  expected -> {}",
                    done.expected.as_deref().unwrap_or_default()
                ))?;
                self.tell(&format!("  found    -> {found}"))
            }
        }
    }

    pub(crate) fn end(&mut self, report: &DemoReport) -> io::Result<()> {
        for OracleResult {
            oracle,
            says,
            passed,
            ms,
        } in &report.oracles
        {
            self.tell(&format!(
                "  oracle {oracle:<10} {} {says}   ({ms} ms)",
                if *passed { "ok  " } else { "FAIL" }
            ))?;
        }

        let verdict = if report.passed { "passed" } else { "FAILED" };
        self.tell(&format!(
            "{verdict} in {:.1} s: {}",
            report.seconds, report.name
        ))?;
        match (&report.sabotage, report.failed_line == report.break_line) {
            (None, _) => Ok(()),
            (Some(name), true) => self.tell(&format!(
                "the sabotage `{name}` was noticed at the line that the script names"
            )),
            (Some(name), false) => self.tell(&format!(
                "the sabotage `{name}` was NOT noticed at the line that the script names"
            )),
        }
    }
}
