//! The cases of the assignment of slots.

use super::*;
use crate::disks::examples::{disk, inspections};

/// The options of a server under MinIO's name.
const MINIO: &str = "minio shared";

/// Returns the record of the server `a`, whose slots have these paths. An empty text stands for a
/// server without `server.toml`.
fn recorded(paths: &str) -> Slots {
    let disks = (1..).zip(paths.split_whitespace());
    Slots {
        server: if paths.is_empty() { "" } else { "a" }.into(),
        disks: disks.map(|(slot, path)| disk(slot, path)).collect(),
        ..Slots::default()
    }
}

/// Starts with the inspected paths, except the path `omitted`. `options` can contain `shared`,
/// `minio`, `up` for a node in the data directory, and `data` to name that directory as a disk.
fn assign(slots: Slots, found: &str, options: &str) -> Result<Slots, SlotError> {
    let found = inspections(found);
    let paths = found.keys().filter(|path| *path != Path::new("omitted"));
    let mut given = Vec::from_iter(paths.cloned());
    given.extend(options.contains("data").then(|| "data".into()));
    slots.assign(&Start {
        given: &given,
        found: &found,
        data_dir: Path::new("data"),
        nodes_in_data_dir: options.contains("up").into(),
        allows_shared_disk: options.contains("shared"),
        has_minio_drives: options.contains("minio"),
    })
}

/// Shows the used slots as `SLOT:PATH`, with `+` for a new disk, and then the unused directories.
/// Shows an error by the name of its variant.
fn show(assigned: &Result<Slots, SlotError>) -> String {
    let slots = match assigned {
        Ok(slots) => slots,
        Err(error) => return format!("{error:?}").split(' ').next().unwrap().into(),
    };
    let mut words = Vec::new();
    for disk in slots.used() {
        let path = disk.path.as_deref().unwrap_or(Path::new("data"));
        let mark = if disk.is_registered { "" } else { "+" };
        words.push(format!("{}:{}{mark}", disk.slot, path.display()));
    }
    words.sort();
    let word = |kind: &str, path: &PathBuf| format!("{kind}:{}", path.display());
    words.extend(slots.unmounted.iter().map(|path| word("unmounted", path)));
    words.extend(slots.unreadable.iter().map(|path| word("unreadable", path)));
    words.extend(slots.replaced.keys().map(|path| word("replaced", path)));
    words.join(" ")
}

#[test]
fn each_directory_gets_its_slot() {
    #[rustfmt::skip]
    let table = [
        // case                        recorded     found               options   slots
        ("a first start",              "",          "x=new y=new",      "",       "1:x+ 2:y+"),
        ("no disks",                   "",          "",                 "",       "1:data+"),
        ("a disk after `kvfs up`",     "",          "x=new",            "up",     "1:data 2:x+"),
        ("the data directory as disk", "x",         "x=a1",             "data",   "1:x 2:data+"),
        ("a restart",                  "x y",       "x=a1 y=a2",        "",       "1:x 2:y"),
        ("swapped paths",              "x y",       "x=a2 y=a1",        "",       "1:y 2:x"),
        ("a further disk",             "x",         "x=a1 y=new",       "",       "1:x 2:y+"),
        ("a new disk at a known path", "x y",       "x=a1 y=new",       "",       "1:x 2:y"),
        ("a known disk is unmounted",  "x y",       "x=a1 y=bare",      "",       "1:x 2:y"),
        ("a known disk is dead",       "x y",       "x=a1 y=dead",      "",       "1:x 2:y"),
        ("shifted device letters",     "x y",       "x=a2 y=gone",      "",       "1:y 2:x"),
        ("an omitted disk",            "omitted x", "omitted=a1 x=a2",  "",       "1:omitted 2:x"),
        ("an omitted, empty path",     "omitted x", "omitted=new x=a2", "",       "2:x"),
        ("a lost data directory",      "",          "x=a2 y=a1",        "",       "1:y 2:x"),
        ("that, and a new disk",       "",          "x=new y=a2",       "",       "1:x+ 2:y"),
        ("that, in another order",     "",          "x=new y=a3",       "",       "3:y 4:x+"),
        ("that, and two new disks",    "",          "x=new y=new z=a3", "",       "3:z 4:x+ 5:y+"),
        ("that, with MinIO's drives",  "",          "x=new y=new z=a3", "minio",  "1:x+ 2:y+ 3:z"),
        ("shared disks, if allowed",   "",          "x=bare y=bare",    "shared", "1:x+ 2:y+"),
    ];
    for (case, paths, found, options, expected) in table {
        let assigned = assign(recorded(paths), found, options);
        assert_eq!(show(&assigned), expected, "{case}");
    }
}

#[test]
fn uncertain_directories_stay_unused() {
    #[rustfmt::skip]
    let table = [
        // case                           recorded found          options   slots
        ("a bare mount point",            "",      "x=a1 y=bare", "",       "1:x unmounted:y"),
        ("the same, with shared disks",   "",      "x=a1 y=bare", "shared", "1:x unmounted:y"),
        ("the same, in a container",      "",      "x=a1 y=bind", "",       "1:x unmounted:y"),
        ("that, with MinIO's drives",     "",      "x=a1 y=bind", MINIO,    "1:x unmounted:y"),
        ("that, if the operator agrees",  "",      "x=a1 y=bind", "shared", "1:x 2:y+"),
        ("a directory that is added",     "x",     "x=a1 y=bind", "",       "1:x 2:y+"),
        ("the path that a disk has left", "y",     "x=a1 y=bare", "",       "1:x unmounted:y"),
        ("that path no longer exists",    "y",     "x=a1 y=gone", "shared", "1:x unmounted:y"),
        ("that path, with shared disks",  "y",     "x=a1 y=bare", "shared", "1:x 2:y+"),
        ("a path that never had a disk",  "x",     "x=a1 y=bare", "",       "1:x 2:y+"),
        ("an unknown, dead disk",         "x",     "x=a1 y=dead", "",       "1:x unreadable:y"),
        ("a replaced disk returns",       "x",     "x=a1' y=a1",  "",       "1:y replaced:x"),
        ("equal regression counters",     "x",     "x=a1 y=a1",   "",       "1:x replaced:y"),
    ];
    for (case, paths, found, options, expected) in table {
        let assigned = assign(recorded(paths), found, options);
        assert_eq!(show(&assigned), expected, "{case}");
    }
}

#[test]
fn wrong_disks_refuse_the_start() {
    #[rustfmt::skip]
    let table = [
        // case                            recorded found            options error
        ("a disk of another server",       "x",     "x=a1 y=b2",     "",     "OtherServer"),
        ("the disks of two servers",       "",      "x=a1 y=b2",     "",     "OtherServer"),
        ("the slot of the data directory", "",      "x=a1",          "up",   "SlotInUse"),
        ("a dead disk at a first start",   "",      "x=new y=dead",  "",     "Unreadable"),
        ("a missing directory",            "x",     "x=a1 y=gone",   "",     "NoDirectory"),
        ("one file system, twice",         "",      "x=bare y=bare", "",     "SharedFileSystem"),
    ];
    for (case, paths, found, options, expected) in table {
        let assigned = assign(recorded(paths), found, options);
        assert_eq!(show(&assigned), expected, "{case}");
    }
}

#[test]
fn a_pattern_is_not_taken_for_a_directory_to_create() {
    for (path, advice) in [
        ("/mnt/d{1...6}", "the name `minio`"),
        ("/mnt/sd{b...e}/data", "the name `minio`"),
        ("/mnt/d{1..6}", "the patterns of a shell"),
        ("/mnt/d*", "the patterns of a shell"),
        ("/mnt/d1", "create the directory"),
    ] {
        let error = SlotError::NoDirectory { path: path.into() }.to_string();
        assert!(error.contains(path) && error.ends_with(advice), "{error}");
    }
}

#[test]
fn an_unmounted_directory_stays_unused_until_its_disk_is_mounted() {
    let mut slots = recorded("");
    for (found, expected) in [
        ("x=a1 y=bare", "1:x unmounted:y"),
        ("x=a1 y=bare", "1:x unmounted:y"),
        ("x=a1 y=a2", "1:x 2:y"),
    ] {
        let assigned = assign(slots, found, "shared");
        assert_eq!(show(&assigned), expected);
        slots = assigned.unwrap();
        for disk in &mut slots.disks {
            disk.is_used = false;
        }
    }
}

#[test]
fn a_directory_on_a_mounted_parent_waits_for_a_disk_or_the_setting() {
    #[rustfmt::skip]
    let table = [
        // the later start  found          options   slots
        ("no change",       "x=bind y=a2", "",       "2:y unmounted:x"),
        ("the old disk",    "x=a1 y=a2",   "",       "1:x 2:y"),
        ("a new disk",      "x=new y=a2",  "",       "1:x+ 2:y"),
        ("the setting",     "x=bind y=a2", "shared", "1:x+ 2:y"),
    ];
    for (case, found, options, expected) in table {
        let mut slots = assign(recorded(""), "x=bind y=a2", "").unwrap();
        slots.disks[0].is_used = false;
        assert_eq!(show(&assign(slots, found, options)), expected, "{case}");
    }
}

#[test]
fn a_new_disk_never_takes_the_slot_of_an_unmounted_one() {
    let assigned = assign(recorded(""), "x=new y=bare z=a3", "");
    assert_eq!(show(&assigned), "3:z 4:x+ unmounted:y");
}

#[test]
fn a_missing_directory_of_a_lost_first_drive_does_not_refuse_the_start() {
    #[rustfmt::skip]
    let table = [
        // case                recorded found            options  slots
        ("a new drive",        "",      "x=below y=a2",  "minio", "1:x+ 2:y"),
        ("no drive",           "",      "x=gone y=a2",   "minio", "2:y unmounted:x"),
        ("not MinIO's drives", "",      "x=below y=a2",  "",      "1:x+ 2:y"),
        ("another order",      "",      "x=below y=a3",  "",      "3:y unmounted:x"),
        ("a first start",      "",      "x=gone y=new",  "minio", "NoDirectory"),
        ("an added path",      "x",     "x=a1 y=below",  "minio", "NoDirectory"),
    ];
    for (case, paths, found, options, expected) in table {
        let assigned = assign(recorded(paths), found, options);
        assert_eq!(show(&assigned), expected, "{case}");
    }

    let mut slots = assign(recorded(""), "x=gone y=a2", "minio").unwrap();
    slots.disks[0].is_used = false;
    assert_eq!(show(&assign(slots, "x=below y=a2", "minio")), "1:x+ 2:y");
}

#[test]
fn the_accepted_disk_wins_against_a_newer_disk_header() {
    let mut slots = recorded("z");
    slots.disks[0].incarnation = Some(domain::Incarnation(1).to_string());
    let assigned = assign(slots, "x=a1' y=a1 z=gone", "");
    assert_eq!(show(&assigned), "1:x unmounted:z replaced:y");
}

#[test]
fn an_unmounted_disk_keeps_the_record_of_its_mount_point() {
    let slots = assign(recorded("x"), "x=bare", "").unwrap();
    assert!(slots.disks[0].is_mounted);
}
