//! The sentence and the step for each problem of a move from another store, its *source*.
//!
//! An import needs the source's access key from the operator. So a step names such a command only
//! in its text, and never as one that can be run as it is.

use admin_api::status::warning::Step;
use bootstrap::shell::quote;
use domain::moving::SourceError;
use domain::moving::freeing::Halt;
use domain::plural::counted;

use super::{import_command, name_of_source};
use crate::problem::moves::{LostHolders, LostObject, MoveFault, MoveProblem};
use crate::remedy::Remedy;
use crate::text::figures::some_of;

/// The step for an error of the source that concerns a single object. A delete in this store would
/// let it free the original, as soon as the source can read that again.
const FOR_ONE_OBJECT: &str = "If the error names an object, repair that at the source, or else \
                              give it up by deleting it there";

/// A source that has started on an empty drive responds as if its objects had been deleted.
const CHECK_THE_SOURCE: &str = "first check that the source is the right store, and has all its \
                                drives. If the objects return there, kvfs finds them by itself";

/// The fetch writes to all drives, so a further disk does not help while one of them is too full.
const ADD_DISKS: &str = "add disks. The fullest drive limits the fetch, so then move this store's \
                         data off the fullest shared drives with `kvfs disk drain`";

pub(crate) fn sentence(problem: &MoveProblem) -> String {
    let target = &problem.target;
    let source = name_of_source(target, problem.url.as_deref());
    let buckets = some_of(&problem.buckets, "and");
    let waits =
        |why: &str| format!("the move of {buckets} from {source} is waiting, because {why}");
    let stopped = |why: &str| {
        format!("kvfs has stopped deleting the objects of {buckets} at {source}, because {why}")
    };
    match &problem.fault {
        MoveFault::NoTarget => waits("a recovery has lost that target"),
        MoveFault::Source(error) => waits(&error.to_string()),
        MoveFault::NoSpace { .. } => waits(
            "no further object fits in the space that it may use; on shared drives, it leaves up \
             to half of the free space to the source",
        ),
        MoveFault::Store(error) => waits(&format!("this store cannot write its objects ({error})")),
        MoveFault::LacksData {
            objects, example, ..
        } => {
            let example = example.as_ref();
            let example = example.map(|lost| format!(", such as {}/{}", lost.bucket, lost.key));
            format!(
                "the source {source} lacks {} of {buckets} that kvfs has not fetched{}",
                counted(objects, "object"),
                example.unwrap_or_default()
            )
        }
        MoveFault::Expires => format!(
            "a lifecycle rule at {source} can delete objects of {buckets} before kvfs has fetched \
             them"
        ),
        MoveFault::Restored => stopped("the metadata was restored or recovered"),
        MoveFault::Halted(Halt::SourceChanged { key }) => {
            stopped(&format!("the key {key} was written there"))
        }
        MoveFault::Halted(Halt::SourceRules) => {
            stopped("the source replicates deletes, sends events, expires objects or hides rules")
        }
        MoveFault::Halted(Halt::AddressChanged) => stopped("the target has got another address"),
        MoveFault::Halted(Halt::LostChunks) => stopped("this store has lost chunks"),
        MoveFault::NoBackups { is_freeing, .. } => {
            let why = "the disks get no backups of the metadata";
            if *is_freeing {
                stopped(why)
            } else {
                waits(why)
            }
        }
        MoveFault::UnknownVersions { versions, keys } => format!(
            "switching {source} off would lose {} of {buckets} that no import has copied, such \
             as {}",
            counted(versions, "version"),
            keys.first().map_or("late writes", String::as_str)
        ),
        MoveFault::OtherBuckets(others) => format!(
            "switching {source} off would lose the buckets that do not move ({})",
            some_of(others, "and")
        ),
    }
}

pub(crate) fn step(problem: &MoveProblem) -> Step {
    let url = problem.url.as_deref();
    let target = quote(&problem.target);
    let set_target = |url: &str| format!("kvfs target add {target} {url} --key-file FILE");
    let new_address = set_target("s3+http://HOST:PORT");
    let free = import_command(url, "--free-source", &problem.buckets);
    let import = import_command(url, "--keep-times", &problem.buckets);
    let give_up = format!("end the move with `kvfs target remove {target}`");
    Step::by_hand(match &problem.fault {
        MoveFault::NoTarget => format!("add it again with `{new_address}`"),
        MoveFault::Source(SourceError::Unreachable(_)) => format!(
            "start the source, and check that every server can reach it. If its address has \
             changed, run `{new_address}`. {FOR_ONE_OBJECT}"
        ),
        MoveFault::Source(SourceError::Refused(_)) => format!(
            "check that the source still has the bucket, and that the access key may list all \
             buckets, read this one, and make any deletes that you have allowed. To use another \
             key, run `{}`. {FOR_ONE_OBJECT}",
            set_target(&url.map_or("URL".into(), quote))
        ),
        MoveFault::Source(SourceError::OwnAddress) => format!(
            "name an address of the source that applications do not use, with `{new_address}`"
        ),
        MoveFault::Source(SourceError::Corrupt | SourceError::Lost(_)) => {
            "check the drives of the source, and the network. kvfs tries again by itself".into()
        }
        MoveFault::NoSpace { is_freeing: false } => format!(
            "once all applications use this store, let kvfs delete at the source what is safely \
             here, with `{free}`. If the source must stay complete, or is on other drives, \
             {ADD_DISKS}"
        ),
        MoveFault::NoSpace { is_freeing: true } => format!(
            "wait while the source releases the space of deleted objects, which takes some \
             minutes. If this warning stays for an hour, repeat `{free}`, which halves the space \
             that the fetch leaves free. Otherwise delete objects, or {ADD_DISKS}"
        ),
        MoveFault::Store(_) => {
            "bring back all disks and servers, make room on full disks, and enable each KMS key \
             that these buckets use. kvfs tries again by itself"
                .into()
        }
        MoveFault::LacksData {
            example,
            is_held,
            has_bucket,
            may_delete,
            ..
        } => {
            let way_back = way_back(problem, *is_held, *has_bucket, *may_delete);
            return give_up_lost(&way_back, example.as_ref());
        }
        MoveFault::Expires => {
            "disable that rule at the source, and add `--skip lifecycle` to later imports, so that \
             the rule stays enabled here"
                .into()
        }
        MoveFault::Restored => format!(
            "never allow that in a drill, because the real store needs those objects. Otherwise \
             run `{free}`"
        ),
        MoveFault::Halted(Halt::SourceChanged { .. }) => format!(
            "stop whatever writes to the source, copy its writes with `{import}`, and then run \
             `{free}`"
        ),
        MoveFault::Halted(Halt::SourceRules) => {
            format!("remove those rules, or let the access key read them, and then run `{free}`")
        }
        MoveFault::Halted(Halt::AddressChanged) => {
            format!("if that address leads to the same store, and not to a replica, run `{free}`")
        }
        MoveFault::Halted(Halt::LostChunks) => format!(
            "the source may still have the objects that cannot be read here, so copy those from \
             there with an S3 client. Then run `{free}`"
        ),
        MoveFault::NoBackups {
            are_switched_off: true,
            ..
        } => "remove the setting KVFS_NODE_BACKUPS, and restart the servers one at a time".into(),
        MoveFault::NoBackups { .. } => {
            "deal with the warning about those backups. kvfs then continues by itself".into()
        }
        MoveFault::UnknownVersions { .. } => format!(
            "stop whatever writes to the source, and run `{import}`. Copy objects with SSE-C with \
             a client that has their keys. When you need none of the rest, {give_up}"
        ),
        MoveFault::OtherBuckets(others) => format!(
            "move them with `{}`. If you do not need them, {give_up}",
            import_command(url, "--keep-times --lazy", others)
        ),
    })
}

/// Returns the ways to get lost objects back, which the operator must try before giving them up.
/// Those that delete nothing come first.
fn way_back(problem: &MoveProblem, is_held: bool, has_bucket: bool, may_delete: bool) -> String {
    let import = |options: &str| import_command(problem.url.as_deref(), options, &problem.buckets);
    let mut ways = vec![CHECK_THE_SOURCE.to_string()];
    if is_held {
        ways.push(
            "If this store has fetched them after this metadata was saved, the disks still have \
             their bytes, so restore later metadata"
                .into(),
        );
        return ways.join(". ");
    }

    if has_bucket {
        ways.push(format!(
            "If they were overwritten at the source, copy the new contents with `{}`",
            import("--keep-times --lazy")
        ));
    }
    ways.push(if has_bucket && may_delete {
        format!(
            "If they were deleted there, and only if no application has switched to this store \
             yet, run `{}`",
            import("--keep-times --lazy --delete --overwrite")
        )
    } else {
        "If the source has a backup, put the objects back there".into()
    });
    ways.join(". ")
}

/// Returns the step that gives up lost content, after the `way_back` has failed.
fn give_up_lost(way_back: &str, example: Option<&LostObject>) -> Step {
    let otherwise = format!("{way_back}. Otherwise");
    match example.map(|lost| (lost, &lost.holders)) {
        // A terminal shows a control character as an escape, which would name another key.
        Some((lost, LostHolders::Version(id))) if lost.key.contains(char::is_control) => {
            Step::by_hand(format!(
                "{otherwise} delete its version {id} as the administrator, with `kvfs rm`"
            ))
        }
        Some((lost, LostHolders::Version(id))) => {
            let object = quote(&format!("{}/{}", lost.bucket, lost.key));
            Remedy::DeleteVersion { object, id: *id }.after(format!(
                "{otherwise} give them up one by one. For this one, run as the administrator"
            ))
        }
        Some((_, LostHolders::Others(names))) => Step::by_hand(format!(
            "{otherwise} delete what shares its content, as the administrator, with `kvfs rm \
             BUCKET/KEY --version ID`: {}. A history keeps its entry until that expires",
            names.join(", ")
        )),
        Some((_, LostHolders::Unknown)) | None => Step::by_hand(format!(
            "{otherwise} wait until this warning names the versions to delete"
        )),
    }
}
