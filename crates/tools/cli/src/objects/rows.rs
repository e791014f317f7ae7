//! The lines of a list of objects.

use std::io::{IsTerminal, Write};

use anyhow::Result;
use domain::timestamp::rfc3339;
use serde::Serialize;
use serde_json::json;
use transfer::files::Listed;

use crate::output::terminal::OneLine;
use crate::output::{Output, author_column, human};
use crate::session::Session;

/// Writes objects as they arrive, so that long lists need little memory. In JSON, they form one
/// array.
pub(crate) struct Rows<'a> {
    out: &'a mut dyn Write,
    output: Output,
    is_long: bool,
    /// Whether each version has a column for its author.
    pub shows_authors: bool,
    has_begun: bool,
}

impl<'a> Rows<'a> {
    /// Begins a list. Sizes and times are shown if `is_long` is set, and always on a terminal.
    pub fn new(session: &'a mut Session<'_>, is_long: bool) -> Self {
        Self {
            output: session.output,
            out: &mut *session.out,
            is_long: is_long || std::io::stdout().is_terminal(),
            shows_authors: false,
            has_begun: false,
        }
    }

    pub fn output(&self) -> Output {
        self.output
    }

    /// Writes out the buffered lines.
    pub fn flush(&mut self) -> Result<()> {
        Ok(self.out.flush()?)
    }

    /// Closes the JSON array, and writes out all lines, so that a message on stderr follows them.
    pub fn finish(mut self) -> Result<()> {
        if self.output == Output::Json {
            writeln!(self.out, "{}\n]", if self.has_begun { "" } else { "[" })?;
        }
        self.flush()
    }

    pub fn add_folder(&mut self, key: &str) -> Result<()> {
        let json = json!({ "key": key, "is_folder": true });
        let details = format!("{:>10}  {}", "folder", " ".repeat(rfc3339(0).len()));
        self.add(&json, &details, key)
    }

    pub fn add_listed(&mut self, object: &Listed) -> Result<()> {
        let time = rfc3339(object.modified_ms);
        let size = if object.is_marker {
            "deleted".into()
        } else {
            human(object.bytes)
        };
        let mut details = format!("{size:>10}  {time}");
        let mut json = json!({
            "key": object.key,
            "size": object.bytes,
            "version": null,
            "content_type": object.content_type,
            "etag": object.etag,
            "created_at": time,
        });
        if let Some(id) = &object.version_id {
            let state = if object.is_latest { "latest" } else { "old" };
            details += &format!("  {id:<16}  {state:<6}");
            json["version_id"] = json!(id);
            json["is_latest"] = json!(object.is_latest);
            json["is_delete_marker"] = json!(object.is_marker);
        }
        if self.shows_authors {
            details += &format!("  {}", author_column(object.author.as_deref()));
            json["author"] = json!(object.author);
        }
        self.add(&json, &details, &object.key)
    }

    pub fn add(&mut self, json: &impl Serialize, details: &str, key: &str) -> Result<()> {
        match self.output {
            Output::Json => {
                let start = if self.has_begun { "," } else { "[" };
                write!(self.out, "{start}\n{}", serde_json::to_string(json)?)?;
            }
            Output::Text if self.is_long => writeln!(self.out, "{details}  {}", OneLine(key))?,
            Output::Text => writeln!(self.out, "{}", OneLine(key))?,
        }
        self.has_begun = true;
        Ok(())
    }
}
