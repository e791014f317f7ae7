//! Finds contradictions in the text of `kvfs status`.
//!
//! The rules read the printed sentences, as an operator would, and share no code with the part of
//! kvfs that writes them.

use admin_api::endpoints::STATUS;

use crate::site::Site;

/// Pairs of phrases that cannot both be true.
#[rustfmt::skip]
const EXCLUSIVE: &[(&str, &str)] = &[
    ("all copies and shards exist", "data can be lost"),
    ("all copies and shards exist", "restore the redundancy"),
    ("all copies and shards exist", "but not of server"),
    ("data      safe",              "a copy or shard is missing"),
    ("data      safe",              "lack copies"),
    ("data      safe",              "only at the source"),
    ("data      safe",              "still read from"),
    ("data      unreadable",        "can read and write"),
    ("data      unreadable",        "no data is lost"),
    ("data      unreadable",        " left at "),
    ("data can be lost",            "objects survive the loss of any"),
    ("but not of server",           "clients can continue"),
    ("but not of server",           ", or of 1 failure domain"),
    ("cannot write",                "clients can continue"),
    ("no other disk can take",      "kvfs stops waiting"),
    ("no other disk can take",      "wait while kvfs rebuilds"),
    ("nothing needs to be done",    "\nwarning "),
    ("nothing needs to be done",    "\nnext "),
    ("nothing needs to be done",    "data can be lost"),
    ("nothing needs to be done",    "cannot write"),
    ("nothing needs to be done",    "(down: "),
];

/// Describes the first fault in the text of a status: a contradiction, a missing or misplaced
/// section, or an internal address.
pub fn contradiction(text: &str) -> Option<String> {
    let both = EXCLUSIVE
        .iter()
        .find(|(one, other)| text.contains(one) && text.contains(other));
    if let Some((one, other)) = both {
        return Some(format!("it says both {one:?} and {other:?}"));
    }

    let labels = text.lines().filter(|line| !line.starts_with(' '));
    let labels: Vec<_> = labels
        .filter_map(|line| line.split(' ').next())
        .take(4)
        .collect();
    if !matches!(
        labels[..],
        ["data", "clients", "failures", "advice" | "next"]
    ) {
        return Some(format!("its first labels are {labels:?}"));
    }
    let mut outside_of_commands = text.split('`').step_by(2);
    outside_of_commands
        .any(|part| part.contains(".kvfs:9002"))
        .then(|| "it shows an internal address".into())
}

/// Fails if the status contradicts itself, or if the web console would show other numbers.
pub async fn check(site: &Site, server: usize) -> Result<(), String> {
    let text = site.run(server, "kvfs status --verbose").await.text;
    // During an election, there can be no status at all.
    if let Some(problem) = contradiction(&text).filter(|_| !text.is_empty()) {
        return Err(format!("the status is unclear, because {problem}:\n{text}"));
    }

    // The console shows the summary that the gateway returns. The store can change between two
    // requests, so compare that summary with `kvfs status` only if it is the same before and after
    // the command.
    let admin = site.clients[server].admin();
    let before = admin.fetch(&STATUS).await;
    let command = site.status(server).await;
    let after = admin.fetch(&STATUS).await;
    if let (Ok(before), Ok(command), Ok(after)) = (before, command, after) {
        let [before, command, after] = [before, command, after].map(|status| {
            status
                .health
                .map(|summary| (summary.counts, summary.failures))
        });
        if before.is_none() || (before == after && before != command) {
            return Err(format!(
                "the console has {before:?}, and the command {command:?}"
            ));
        }
    }
    Ok(())
}
