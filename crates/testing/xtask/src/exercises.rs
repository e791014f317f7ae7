//! The exercises, and how one is cut from the source. The crate `course` has their checks.

use anyhow::{Context, Result};

use crate::items::locate;

/// The line that replaces the body of the function.
pub const GAP: &str = "todo!(\"this function has no body yet\")";

/// A function of the real code that the reader writes.
pub struct Exercise {
    pub name: &'static str,
    pub title: &'static str,
    /// The page in `docs/book` that states the task.
    pub chapter: &'static str,
    pub file: &'static str,
    /// The text with which the function's signature begins, such as `fn feed(`.
    pub function: &'static str,
    /// The feature of the crate `course` that has the checks.
    pub feature: &'static str,
    /// A simulated demo that runs the function.
    pub story: Option<&'static str>,
    /// Two hints, of which the second reveals more.
    pub hints: [&'static str; 2],
}

/// All exercises, in the recommended order.
pub const EXERCISES: [Exercise; 10] = [
    Exercise {
        name: "rendezvous",
        title: "Rendezvous hashing",
        chapter: "placement.md",
        file: "crates/core/domain/src/placement.rs",
        function: "fn order<",
        feature: "domain",
        story: Some("a-new-node-takes-its-share"),
        hints: [
            "Whether n1 comes before n2 must depend on the key and on these two names alone. It \
            must not depend on the number of nodes.",
            "Sort the indexes by `(Reverse(score), name)`. Equal names are then neighbours, so \
            `dedup_by_key` removes them.",
        ],
    },
    Exercise {
        name: "failure-domains",
        title: "Failure domains",
        chapter: "growing.md",
        file: "crates/core/domain/src/placement/topology.rs",
        function: "fn spread(",
        feature: "domain",
        story: Some("any-rack-may-be-lost"),
        hints: [
            "You need not play the rounds. What tells you in which round a node will be taken?",
            "The round of a node is the number of earlier nodes with its label, or 0 without a \
            label. Sort the indexes by round and index.",
        ],
    },
    Exercise {
        name: "chunking",
        title: "Content-defined chunking",
        chapter: "chunking.md",
        file: "crates/core/domain/src/cdc.rs",
        function: "fn feed(",
        feature: "domain",
        story: Some("content-says-where-to-cut"),
        hints: [
            "Take one byte at a time. A call can end in the middle of a chunk, so keep the hash \
            and the position in `self`.",
            "For each byte: choose the mask by `self.at`, update `self.hash`, and then add 1 to \
            `self.at`. At a cut, set both to 0, and return the byte's index plus 1.",
        ],
    },
    Exercise {
        name: "signed-url",
        title: "A signed URL",
        chapter: "signed-urls.md",
        file: "crates/core/domain/src/urlkey.rs",
        function: "fn verify(",
        feature: "domain",
        story: Some("signed-urls-expire"),
        hints: [
            "A signature cannot be decoded. Compute the one that the request should have, and \
            compare.",
            "Write one early return for each row of the table. Then call `sign` with each key \
            that `kid` allows. `ct_eq` also compares the lengths.",
        ],
    },
    Exercise {
        name: "durable-write",
        title: "A write that survives a power failure",
        chapter: "acknowledged.md",
        file: "crates/core/platform/src/disk/durable.rs",
        function: "fn write(",
        feature: "api",
        story: Some("replication-survives-a-dead-node"),
        hints: [
            "Two things must become durable: the bytes and the name. Which of them may exist \
            without the other?",
            "After the rename, only a sync may fail. So open the directory before it. `sync_dir` \
            cannot tell you which of its two steps has failed.",
        ],
    },
    Exercise {
        name: "quorum-write",
        title: "A quorum write",
        chapter: "quorums.md",
        file: "crates/storage/datapath/src/write.rs",
        function: "async fn reach_quorum(",
        feature: "datapath",
        story: Some("replication-survives-a-dead-node"),
        hints: [
            "Start all N puts before you wait for any. Then handle one event at a time, and count \
            the durable copies.",
            "Before each wait, make sure that a put is pending. If none is, and none can be \
            started, the write has failed.",
        ],
    },
    Exercise {
        name: "reed-solomon",
        title: "Reed–Solomon decoding",
        chapter: "erasure-coding.md",
        file: "crates/core/erasure/src/matrix.rs",
        function: "fn inverse(",
        feature: "erasure",
        story: Some("any-m-shards-may-be-lost"),
        hints: [
            "Work on a clone of the matrix and on an identity matrix. Read each factor from the \
            clone before you change it, and apply it to both.",
            "For column c: find a row from c on whose cell is not 0, and swap it with row c. \
            Scale it to 1. Then add a multiple of it to each other row.",
        ],
    },
    Exercise {
        name: "merkle",
        title: "A Merkle comparison",
        chapter: "audits.md",
        file: "crates/core/api/src/inventory.rs",
        function: "async fn compare(",
        feature: "api",
        story: Some("an-audit-finds-a-deleted-file"),
        hints: [
            "The length of the node's response tells you where the next request begins. 256 does \
            not fit into a `u8`.",
            "Count in a `usize`. For each response, get as many recorded sums, and compare whole \
            rows with `==`. Index i of a response is part `first + i`.",
        ],
    },
    Exercise {
        name: "conditional-put",
        title: "A conditional put",
        chapter: "conditions.md",
        file: "crates/core/domain/src/condition.rs",
        function: "fn holds(",
        feature: "meta",
        story: None,
        hints: [
            "Both headers ask the same question, and want opposite answers. Write it once: does \
            this list match the object?",
            "A list matches if the object exists, and the list is empty or has its tag. An absent \
            header allows everything.",
        ],
    },
    Exercise {
        name: "safe-delete",
        title: "A safe delete",
        chapter: "deleting.md",
        file: "crates/core/meta/src/reclaim.rs",
        function: "fn decide(",
        feature: "meta",
        story: Some("only-surplus-is-deleted"),
        hints: [
            "Two kinds of uploads are in danger: those that have committed since the plan, and \
            those that still run. Which table shows each kind?",
            "Wait if any low watermark is below `barrier`. Otherwise take the units whose \
            `zero_at` exists and has an index of at most `seen`.",
        ],
    },
];

impl Exercise {
    /// Returns the exercise with this name, or with this number in the list.
    pub fn find(name: &str) -> Result<&'static Self> {
        let mut numbered = (1..).zip(&EXERCISES);
        let found = numbered
            .find(|(number, exercise)| exercise.name == name || name.parse() == Ok(*number));
        found.map(|(_, exercise)| exercise).with_context(|| {
            let names = EXERCISES.map(|exercise| exercise.name).join(", ");
            format!("unknown exercise {name:?}; expected one of {names}")
        })
    }

    /// Returns the text of the file without the body of the function.
    pub fn cut(&self, source: &str) -> Result<String> {
        self.edit_body(source, |_| Ok(GAP.into()))
    }

    /// Returns the text of the file, in which `edit` has replaced the body of the function.
    pub fn edit_body(
        &self,
        source: &str,
        edit: impl FnOnce(&str) -> Result<String>,
    ) -> Result<String> {
        let lines: Vec<_> = source.lines().collect();
        let item = locate(&lines, self.function).context(self.file)?;
        let opening = (item.start..item.end).find(|at| lines[*at].ends_with('{'));
        let opening = opening.with_context(|| format!("`{}` has no body", self.function))?;

        let before = lines[..=opening].join("\n");
        let indentation = " ".repeat(item.indentation + 4);
        let body = edit(lines[opening + 1..item.end].join("\n").trim_start())?;
        let after = lines[item.end..].join("\n");
        Ok(format!("{before}\n{indentation}{body}\n{after}\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::items::item;

    fn read(path: &str) -> String {
        fs::read_to_string(crate::root().unwrap().join(path)).expect(path)
    }

    #[test]
    fn each_exercise_can_be_cut() {
        for exercise in &EXERCISES {
            let source = read(exercise.file);
            let cut = exercise.cut(&source).unwrap();
            let function = item(&cut, exercise.function).unwrap();
            assert!(
                function.ends_with(&format!("{{\n    {GAP}\n}}")),
                "{function}"
            );

            // Nothing but the body has changed.
            let restored = exercise.edit_body(&source, |body| {
                assert_eq!(cut.replace(GAP, body), source);
                Ok(body.into())
            });
            assert_eq!(restored.unwrap(), source);
        }
    }

    #[test]
    fn each_exercise_has_its_checks_its_story_and_its_task() {
        let checks = read("crates/testing/course/src/main.rs");
        let overview = read("docs/book/course.md");
        for Exercise {
            name,
            feature,
            chapter,
            story,
            ..
        } in &EXERCISES
        {
            assert!(
                checks.contains(&format!("\"{feature}\")]\n    (\"{name}\",")),
                "{name}"
            );
            assert!(
                overview.contains(&format!("({chapter}#build-it) | `{name}`")),
                "{name}"
            );
            let page = read(&format!("docs/book/{chapter}"));
            assert!(
                page.contains(&format!("<!-- exercise: {name} -->")),
                "{name}"
            );
            if let Some(story) = story {
                assert!(read(&format!("demos/{story}.demo")).contains(story));
            }
        }
    }

    #[test]
    fn no_chapter_shows_its_solution_unasked() {
        for exercise in &EXERCISES {
            let solution = item(&read(exercise.file), exercise.function).unwrap();
            let page = read(&format!("docs/book/{}", exercise.chapter));
            if let Some((before, _)) = page.split_once(&solution) {
                assert!(
                    before.rfind("<details>") > before.rfind("</details>"),
                    "{}",
                    exercise.name
                );
            }
        }
    }
}
