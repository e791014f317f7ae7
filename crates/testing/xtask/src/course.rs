//! `cargo xtask course`: exercises in which the reader writes one function of the real code.
//!
//! `docs/book/course.md` is the reader's page, and ADR 163 has the reasons.

mod build;
mod copies;
mod mistakes;
mod play;
pub mod soak;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use self::copies::Copies;
use crate::exercises::{EXERCISES, Exercise, GAP};
use crate::items;
use crate::steps::Steps;

const USAGE: &str = "\
usage: cargo xtask course COMMAND [--output json]

  list                  list the exercises, and how far you are
  start NAME            copy the workspace without the body of one function, or return to that copy
  check [NAME]          check your function
  hint [NAME] [--more]  print a hint, or both hints
  solution [NAME]       print the real function
  play [NAME]           build the whole store with your function, and play a story in the simulator
  soak [NAME…]          test the checks themselves, with wrong solutions and the real one

NAME can also be a number of the list. The default is the exercise that you started last.
The copies are in kvfs-course, next to the checkout. KVFS_COURSE names another directory.";

/// The result of a command, for people and for programs. It has failed if `passed` is false.
struct Output {
    text: String,
    json: Value,
}

/// Runs a command. Returns whether it succeeded.
pub fn run(root: &Path, words: &[&str]) -> Result<bool> {
    let split = words.iter().flat_map(|word| word.splitn(2, '='));
    let mut rest: Vec<_> = split.collect();
    let is_json = take(&mut rest, &["--output", "json"]);
    take(&mut rest, &["--output", "text"]);
    let is_more = rest.first() == Some(&"hint") && take(&mut rest, &["--more"]);

    let copies = Copies::of(root, chosen_directory())?;
    let choose = |names: &[&str]| {
        ensure!(names.len() <= 1, "invalid arguments {words:?}\n{USAGE}");
        copies.choose(names.first().copied())
    };
    let output = match rest.as_slice() {
        [] | ["help"] | [.., "--help" | "-h"] => {
            println!("{USAGE}");
            return Ok(true);
        }
        ["soak", names @ ..] if !is_json => {
            let mut steps = Steps::default();
            soak::run(&copies.checkout, names, &mut steps)?;
            return Ok(steps.finish());
        }
        ["list"] => list(&copies),
        ["start", name] => start(&copies, Exercise::find(name)?)?,
        ["check", names @ ..] => check(&copies, choose(names)?)?,
        ["hint", names @ ..] if is_more => hint(choose(names)?, 2),
        ["hint", names @ ..] => hint(choose(names)?, 1),
        ["solution", names @ ..] => solution(&copies, choose(names)?)?,
        ["play", names @ ..] => play(&copies, choose(names)?)?,
        _ => bail!("invalid arguments {words:?}\n{USAGE}"),
    };

    if is_json {
        println!("{:#}", output.json);
    } else {
        println!("{}", output.text.trim_end());
    }
    Ok(output.json["passed"] != false)
}

/// Removes a flag with its value. Returns whether it was there.
fn take(words: &mut Vec<&str>, flag: &[&str]) -> bool {
    let found = words.windows(flag.len()).position(|window| window == flag);
    if let Some(at) = found {
        words.drain(at..at + flag.len());
    }
    found.is_some()
}

fn chosen_directory() -> Option<PathBuf> {
    let chosen = std::env::var_os("KVFS_COURSE");
    chosen.filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn list(copies: &Copies) -> Output {
    let mut text = String::new();
    let mut rows = Vec::new();
    for (number, exercise) in (1..).zip(&EXERCISES) {
        let Exercise { name, title, .. } = exercise;
        let state = copies.state(exercise);
        let chapter = format!("docs/book/{}", exercise.chapter);
        text += &format!("{number:2}  {name:17}{state:9}{title:39}{chapter}\n");
        rows.push(json!({"name": name, "title": title, "state": state, "chapter": chapter}));
    }
    Output {
        text: format!("{text}\n{}", next_step(copies)),
        json: json!({"exercises": rows}),
    }
}

fn start(copies: &Copies, exercise: &Exercise) -> Result<Output> {
    let is_new = copies.start(exercise)?;
    let copy = copies.path(exercise);
    let file = copy.join(exercise.file).display().to_string();
    let chapter = copies
        .checkout
        .join("docs/book")
        .join(exercise.chapter)
        .display()
        .to_string();
    let mut text = format!("{}\n\n", exercise.title);
    if is_new {
        eprintln!("Building the checks. Meanwhile, read {chapter}.");
        build::checks(copies, exercise)?;
    } else {
        text += &format!(
            "Your copy is as you left it. To begin again, remove {}.\n\n",
            copy.display()
        );
    }

    let attempt = copies.attempt(exercise)?;
    let line = attempt
        .lines()
        .position(|line| line.contains(exercise.function))
        .unwrap_or(0)
        + 1;
    text += &format!("Read   {chapter}, with the task in \"Build it\"\n");
    text += &format!(
        "Write  {file}:{line}\nRun    cargo xtask course check {}",
        exercise.name
    );
    let json = json!({"created": is_new, "chapter": chapter, "file": file, "line": line});
    Ok(Output { text, json })
}

fn check(copies: &Copies, exercise: &Exercise) -> Result<Output> {
    let name = exercise.name;
    let verdict = build::check(copies, exercise)?;
    let mut text = format!("{}\n", verdict.report);
    if verdict.is_passed {
        text += &format!("You have solved {name}. {}\n", next_step(copies));
        text += &format!("To compare it with the real code: cargo xtask course solution {name}\n");
    } else {
        let file = copies.path(exercise).join(exercise.file);
        text += &format!("Your code is in {}\n", file.display());
        text += &format!("For a hint: cargo xtask course hint {name}\n");
    }
    if !has_gap(&copies.attempt(exercise)?) {
        text += &format!("To see a whole store with your code: cargo xtask course play {name}\n");
    }
    let json = json!({"exercise": name, "passed": verdict.is_passed, "report": verdict.report});
    Ok(Output { text, json })
}

fn hint(exercise: &Exercise, count: usize) -> Output {
    let hints = &exercise.hints[..count];
    let mut text = hints.join("\n\n");
    if count < exercise.hints.len() {
        text += &format!(
            "\n\nFor more: cargo xtask course hint {} --more",
            exercise.name
        );
    }
    Output {
        text,
        json: json!({"exercise": exercise.name, "hints": hints}),
    }
}

fn solution(copies: &Copies, exercise: &Exercise) -> Result<Output> {
    let text = items::item(&copies.original(exercise)?, exercise.function)?;
    let json = json!({"exercise": exercise.name, "file": exercise.file, "solution": text});
    Ok(Output { text, json })
}

fn play(copies: &Copies, exercise: &Exercise) -> Result<Output> {
    let is_empty = has_gap(&copies.attempt(exercise)?);
    ensure!(
        !is_empty,
        "the function has no body yet; see `cargo xtask course check`"
    );
    eprintln!("Building the whole store with your code. The first time, this takes some minutes.");
    let program = build::program(copies, exercise, "kvfs", &[])?;
    let kvfs = program.display().to_string();

    let mut json = json!({"exercise": exercise.name, "program": kvfs, "story": exercise.story});
    let mut text = "The lab has no story for this exercise.\n".to_string();
    if let Some(story) = exercise.story {
        eprintln!("Playing {story}.");
        let verdict = play::play(&program, story)?;
        let end = if verdict.is_passed {
            "The story ends well. It is one case; `check` tries many."
        } else {
            "The story fails with your code."
        };
        text = format!(
            "{}\n{end}\n\nTo watch each message: {kvfs} lab\n",
            verdict.report
        );
        text += &format!("Then open http://127.0.0.1:8010/?story={story}\n");
        json["passed"] = verdict.is_passed.into();
        json["report"] = verdict.report.into();
    }
    text += &format!("To run a real store with your code, in an empty directory: {kvfs} server");
    Ok(Output { text, json })
}

fn has_gap(attempt: &str) -> bool {
    attempt.lines().any(|line| line.trim() == GAP)
}

fn next_step(copies: &Copies) -> String {
    match EXERCISES
        .iter()
        .find(|exercise| copies.state(exercise) != "solved")
    {
        Some(next) => format!("Next: cargo xtask course start {}", next.name),
        None => "All exercises are solved.".into(),
    }
}
