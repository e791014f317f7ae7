//! Tables whose columns are as wide as their contents on a terminal, where a Chinese or Korean
//! character takes two cells.

use std::fmt::Display;
use std::io::{self, Write};

use console::{Alignment, measure_text_width, pad_str};

use crate::output::terminal::OneLine;

/// The alignment of a column, with its title.
#[derive(Clone, Copy)]
pub(crate) enum Column<'a> {
    Left(&'a str),
    Right(&'a str),
}

/// A table. It escapes the control characters in its cells and notes.
pub(crate) struct Table<'a> {
    columns: &'a [Column<'a>],
    widths: Vec<usize>,
    lines: Vec<Line>,
}

enum Line {
    Cells(Vec<String>),
    Note(String),
}

impl<'a> Table<'a> {
    /// Begins a table with the titles of its columns, unless all are empty.
    pub fn new(columns: &'a [Column<'a>]) -> Self {
        let mut table = Self {
            columns,
            widths: vec![0; columns.len()],
            lines: Vec::new(),
        };
        let titles = columns
            .iter()
            .map(|(Column::Left(title) | Column::Right(title))| title);
        if titles.clone().any(|title| !title.is_empty()) {
            table.row_of(titles);
        }
        table
    }

    /// Adds a row, with a cell for each column.
    pub fn row(&mut self, cells: &[&dyn Display]) {
        self.row_of(cells);
    }

    /// Like [`Self::row`], for cells of one type.
    pub fn row_of(&mut self, cells: impl IntoIterator<Item: Display>) {
        let cells: Vec<_> = cells
            .into_iter()
            .map(|cell| OneLine(cell).to_string())
            .collect();
        assert_eq!(cells.len(), self.columns.len());
        for (width, cell) in self.widths.iter_mut().zip(&cells) {
            *width = measure_text_width(cell).max(*width);
        }
        self.lines.push(Line::Cells(cells));
    }

    /// Adds an indented line about the last row. It does not widen a column.
    pub fn note(&mut self, text: impl Display) {
        self.lines.push(Line::Note(OneLine(text).to_string()));
    }

    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        self.lines.iter().try_for_each(|line| match line {
            Line::Cells(cells) => writeln!(out, "{}", self.align(cells).trim_end()),
            Line::Note(text) => writeln!(out, "  {text}"),
        })
    }

    fn align(&self, cells: &[String]) -> String {
        let columns = self.columns.iter().zip(&self.widths);
        let padded = columns.zip(cells).map(|((column, &width), cell)| {
            let alignment = match column {
                Column::Left(_) => Alignment::Left,
                Column::Right(_) => Alignment::Right,
            };
            format!("{}  ", pad_str(cell, width, alignment, None))
        });
        padded.collect()
    }
}

/// Escapes a user's text, and fills it with spaces to at least `width` cells. The padding of
/// `format!` counts characters, and so is only right for ASCII.
pub fn padded(text: &str, width: usize) -> String {
    pad_str(&OneLine(text).to_string(), width, Alignment::Left, None).into_owned()
}

#[cfg(test)]
mod tests {
    use super::Column::{Left, Right};
    use super::*;

    #[test]
    fn wide_characters_take_two_cells() {
        let mut table = Table::new(&[Left("NAME"), Right("OWNER")]);
        table.row(&[&"사진첩", &"ann"]);
        table.row(&[&"docs", &"王伟"]);

        let mut out = Vec::new();
        table.write(&mut out).unwrap();
        let expected = "NAME    OWNER\n사진첩    ann\ndocs     王伟\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
        assert_eq!(padded("사진첩", 8), "사진첩  ");
    }

    #[test]
    fn columns_fit_their_escaped_cells() {
        let mut table = Table::new(&[Left("NAME"), Right("SIZE"), Left("STATE")]);
        table.row(&[&"zürich-west", &7, &"up"]);
        table.note("a note that is longer than a row");
        table.row(&[&"a\nb", &123_456, &""]);

        let mut out = Vec::new();
        table.write(&mut out).unwrap();
        let expected = [
            "NAME           SIZE  STATE",
            "zürich-west       7  up",
            "  a note that is longer than a row",
            "a\\u000ab     123456",
        ];
        assert_eq!(String::from_utf8(out).unwrap(), expected.join("\n") + "\n");
    }
}
