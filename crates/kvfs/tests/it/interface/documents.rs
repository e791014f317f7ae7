//! Checks that the manual names the items of the public interface, and that the changelog has an
//! upgrade step for each item that was removed.

use std::collections::BTreeSet;
use std::fs::{read_dir, read_to_string};
use std::path::Path;

use super::list::{LIST, REMOVED, items};

/// The beginning of a line that quotes the upgrade step for the removed items below it.
const STEP: &str = "# Step: ";

#[test]
fn manual_names_each_listed_item() {
    let manual = Manual::read();
    let list = read_to_string(LIST).unwrap();
    let missing = Vec::from_iter(items(&list).filter(|item| !manual.names(item)));
    assert!(
        missing.is_empty(),
        "the manual does not name these items of {LIST}:\n{}",
        missing.join("\n")
    );
}

#[test]
fn each_removed_item_has_an_upgrade_step() {
    let changelog = read_to_string("../../CHANGELOG.md").unwrap();
    let sections = changelog
        .split("\n## ")
        .flat_map(|release| release.split("\n### "));
    let steps: String = sections
        .filter(|section| section.starts_with("Upgrade steps"))
        .collect();
    let list = read_to_string(LIST).unwrap();
    let listed = BTreeSet::from_iter(items(&list));

    let removed = read_to_string(REMOVED).unwrap();
    let mut groups = removed.split(&format!("\n{STEP}")).collect::<Vec<_>>();
    let header = groups.remove(0);
    assert_eq!(items(header).next(), None, "this item has no step");
    for group in groups {
        let (step, group) = group.split_once('\n').unwrap();
        assert!(
            !step.trim().is_empty() && steps.contains(step),
            "no upgrade step in the changelog contains the text: {step}"
        );
        for item in items(group) {
            assert!(!listed.contains(item), "{item} is in both lists");
        }
    }
}

/// The pages for operators, the appendix, and the description of the admin API.
struct Manual {
    text: String,
    words: BTreeSet<String>,
}

impl Manual {
    fn read() -> Self {
        let mut text = read_to_string("../../docs/openapi.json").unwrap();
        add_pages(Path::new("../../docs/operations"), &mut text);
        add_pages(Path::new("../../docs/appendix"), &mut text);
        let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_-".contains(letter));
        let words = words.map(String::from).collect();
        Self { text, words }
    }

    /// Returns whether the name of `item` occurs in the manual. For a flag, that need not be at its
    /// own command, because the references describe a shared flag only once.
    fn names(&self, item: &str) -> bool {
        let has_word = |word: &str| self.words.contains(word);
        let (kind, rest) = item.split_once(' ').unwrap();
        let words = Vec::from_iter(rest.split(' '));
        match kind {
            "command" => self.names_command(rest),
            "flag" => has_word(words.iter().find(|word| word.starts_with('-')).unwrap()),
            // The manual explains once that a secret can come from a file.
            "setting" => has_word(rest) || rest.strip_suffix("_FILE").is_some_and(has_word),
            "metric" => has_word(words[1]) || has_word(&format!("{}_total", words[1])),
            "route" => self.names_path(words[2]),
            "exit" => has_word(words[0]),
            // An argument has no name but that of its command. For JSON fields, the manual refers
            // to the list itself.
            "argument" | "json" => true,
            _ => false,
        }
    }

    /// The subcommands `add` and `create` are interchangeable, so either spelling counts.
    fn names_command(&self, command: &str) -> bool {
        let other = match command.rsplit_once(' ') {
            Some((group, "add")) => format!("{group} create"),
            Some((group, "create")) => format!("{group} add"),
            _ => command.into(),
        };
        [command, &other].iter().any(|name| {
            self.text.contains(&format!("`{name}`")) || self.text.contains(&format!("`{name} "))
        })
    }

    /// The tables of paths abbreviate a group of routes, as in `/v1/o/…`. That is not enough for an
    /// endpoint of the admin API.
    fn names_path(&self, path: &str) -> bool {
        let is_quoted = |quote: char| self.text.contains(&format!("{quote}{path}{quote}"));
        let is_in_group = |end: usize| self.text.contains(&format!("`{}…`", &path[..end]));
        is_quoted('"')
            || is_quoted('`')
            || !path.starts_with("/v1/admin/") && (2..=path.len()).any(is_in_group)
    }
}

fn add_pages(directory: &Path, text: &mut String) {
    for entry in read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            add_pages(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            *text += &read_to_string(path).unwrap();
        }
    }
}
