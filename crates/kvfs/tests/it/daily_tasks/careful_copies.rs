//! A copy destroys nothing that it should keep, and names what it leaves out.

use std::io::{Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::process::Stdio;

use super::{Shell, Site};

#[test]
fn copies_keep_what_they_should() {
    let site = Site::start(1);
    site.remote.run("mb box");
    site.put("box/a", &[], "one");
    keeps_pipes_and_modes(&site.remote);
    takes_markers_for_an_empty_source(&site);
    stays_out_of_the_store(&site);
    says_which_key_it_ignores(&site);
    deletes_only_what_was_confirmed(&site);
}

#[test]
fn copies_with_a_write_only_key() {
    let site = Site::start(1);
    site.remote.run("mb box");
    site.remote.run("mb own");
    site.put("box/a", &[], "old");
    site.put("own/a", &[], "new");
    let shell = site.user("writer --policy writeonly --write own");
    shell.write("in/a", "new");
    shell.write("in/b", "new");
    for line in [
        "put in/a box/a",
        "cp in/a s3://box/a",
        "mv -r in s3://box",
        "mv s3://own/a s3://box/a",
    ] {
        shell.says(&format!("{line} --no-clobber"), 0, "its destination exists");
    }
    assert_eq!(site.remote.run("get box/a"), "old");
    assert_eq!(site.remote.run("get own/a"), "new");
    assert!(shell.has("in/a") && !shell.has("in/b"));

    for line in ["cp s3://box/a out", "mv s3://box/a s3://own/b"] {
        shell.says(line, 4, "the access key may not read this");
    }
}

#[test]
fn copies_say_what_they_understood_and_left_out() {
    let site = Site::start(1);
    resolves_arguments(&site.remote);
    replaces_only_if_it_may(&site.remote);
    filters_copies_and_deletes(&site.remote);
    names_what_is_left_out(&site.remote);
    takes_unusual_arguments(&site);
    refuses_a_move_through_a_link(&site.remote);
}

fn keeps_pipes_and_modes(shell: &Shell) {
    shell.mkfifo("pipe");
    for (verb, mode) in [("get box/a", 0o600), ("cp s3://box/a", 0o775)] {
        let path = shell.dir.join("pipe");
        let reader = std::thread::spawn(|| std::fs::read(path).unwrap());
        shell.run(&format!("{verb} pipe"));
        assert!(
            shell
                .dir
                .join("pipe")
                .metadata()
                .unwrap()
                .file_type()
                .is_fifo()
        );
        assert_eq!(reader.join().unwrap(), b"one");

        shell.write("private", "older");
        shell.chmod("private", mode);
        shell.run(&format!("{verb} private"));
        assert_eq!(shell.read("private"), b"one");
        assert_eq!(
            shell.dir.join("private").metadata().unwrap().mode() & 0o777,
            mode
        );
    }
    shell.says("mv s3://box/a pipe", 1, "is a device or a pipe");
    assert_eq!(shell.run("get box/a"), "one");
}

fn takes_markers_for_an_empty_source(site: &Site) {
    site.put("box/full/page", &[], "page");
    for marker in ["box/bare/", "box/bare/below/"] {
        site.put(marker, &[], "");
        site.remote
            .says("sync s3://box/bare s3://box/full --delete", 1, "is empty");
    }
    assert_eq!(site.remote.run("get box/full/page"), "page");
}

fn stays_out_of_the_store(site: &Site) {
    let shell = &site.local;
    let secret = shell.read("kvfs-data/client.toml");
    for verb in ["sync", "cp -r"] {
        shell.write("index.html", verb);
        shell.says(
            &format!("{verb} . s3://www"),
            0,
            "kvfs-data: it belongs to a kvfs store",
        );
        shell.says(
            &format!("{verb} kvfs-data s3://www"),
            1,
            "nothing was changed",
        );
    }
    let listed = shell.run("ls www");
    assert!(
        !listed.contains("kvfs-data") && !listed.contains("stamp"),
        "{listed}"
    );

    site.put("box/full/kvfs-data/client.toml", &[], "another");
    shell.says(
        "sync s3://box/full . --delete",
        0,
        "belongs to a kvfs store",
    );
    assert!(shell.has("page") && !shell.has("index.html"));
    assert_eq!(shell.read("kvfs-data/client.toml"), secret);
    assert_eq!(shell.run("get box/a"), "one");
}

fn says_which_key_it_ignores(site: &Site) {
    let mut shell = site.local.clone();
    shell.variables = vec![
        ("AWS_ACCESS_KEY_ID", "reader".into()),
        ("AWS_SECRET_ACCESS_KEY", "its secret".into()),
    ];
    shell.says("mv -r s3://www s3://box/www", 0, "AWS_ACCESS_KEY_ID");
    shell.says("rm -r box/www", 0, "AWS_ACCESS_KEY_ID");
}

fn deletes_only_what_was_confirmed(site: &Site) {
    site.put("box/old/counted", &[], "old");
    site.put("box/old/rewritten", &[], "old");
    site.remote
        .write("terminal", "exec script -qec \"$*\" /dev/null");
    let mut command = site.remote.below("sh terminal", "rm -r box/old");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut byte = [0];
    while byte != *b"?" {
        child
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut byte)
            .unwrap();
    }
    site.put("box/old/added", &[], "new");
    site.put("box/old/rewritten", &[], "new");
    child.stdin.as_mut().unwrap().write_all(b"yes\n").unwrap();

    assert_eq!(child.wait_with_output().unwrap().status.code(), Some(1));
    let listed = site.remote.run("ls box/old");
    assert!(
        listed.lines().count() == 2 && !listed.contains("counted"),
        "{listed}"
    );
}

fn resolves_arguments(shell: &Shell) {
    for name in ["a", "b"] {
        shell.write(name, name);
        shell.run(&format!("put {name} s3://box/reports/"));
        assert_eq!(shell.run(&format!("cp s3://box/reports/{name} -")), name);
    }
    for near in ["s3:/box/new", "S3://box/new", "s3//box/new", "-"] {
        shell.says(&format!("mv s3://box/reports/a {near}"), 2, "./");
        assert!(!shell.has(near));
    }
    for verb in ["sync", "cp -r"] {
        shell.says(
            &format!("{verb} box guessed"),
            0,
            "so s3://box is downloaded",
        );
    }
    shell.says("sync s3://box/typo out", 0, "found no files below");
    shell.says("sync s3://box/typo s3://box/out", 0, "found no files below");

    shell.run("cp -r a guessed/reports s3://box/several");
    assert_eq!(
        shell.run("get box/several/a") + &shell.run("get box/several/reports/b"),
        "ab"
    );
    shell.says(
        "mv a guessed/reports/a s3://box/both",
        1,
        "would both become",
    );
}

fn takes_unusual_arguments(site: &Site) {
    let shell = &site.remote;
    shell.run("cp site -r s3://odd/both");
    shell.run("mv b -j 2 s3://odd/both");
    shell.run("cp a -r s3://odd/both s3://odd/copy");
    assert_eq!(
        shell.run("get odd/copy/both") + &shell.run("get odd/copy/both/page"),
        "bsite/page"
    );
    shell.says("mv -r site site/page s3://odd/twice", 1, "moved twice");
    shell.says(
        "put a odd/both --create --dry-run",
        0,
        "its destination exists",
    );
    for shell in [shell, &site.local] {
        shell.says("put /proc/version odd/both", 1, "more bytes than its size");
    }

    symlink("/proc/self/fd/1", shell.dir.join("output")).unwrap();
    let file = std::fs::File::create(shell.dir.join("redirected")).unwrap();
    shell
        .command("get odd/both output")
        .stdout(file)
        .status()
        .unwrap();
    assert_eq!(shell.read("redirected"), b"b");
}

fn refuses_a_move_through_a_link(shell: &Shell) {
    symlink("linked-folder", shell.dir.join("shortcut")).unwrap();
    for source in ["shortcut", "shortcut/"] {
        shell.write("linked-folder/a", "a");
        shell.says(
            &format!("mv -r {source} s3://box/moved"),
            2,
            "/linked-folder. Nothing was changed",
        );
        assert!(shell.has("linked-folder/a"));
    }
    shell.run("mv -r linked-folder s3://box/moved");
}

fn replaces_only_if_it_may(shell: &Shell) {
    for line in [
        "put b box/reports/a",
        "get box/reports/b a",
        "cp b s3://box/reports/a",
        "mv s3://box/reports/b s3://box/reports/a",
    ] {
        shell.says(&format!("{line} --dry-run"), 0, "a, and replace it");
        shell.says(&format!("{line} --no-clobber"), 0, "its destination exists");
    }
    assert_eq!(shell.run("get box/reports/a"), "a");
    assert_eq!(shell.read("a"), b"a");
    shell.says("mv -r s3://box/reports s3://box/several/", 0, "1 replaced");

    for empty in ["out/a", "out/b/deep/er"] {
        std::fs::create_dir_all(shell.dir.join(empty)).unwrap();
    }
    shell.run("sync s3://box/several out --delete");
    assert_eq!([shell.read("out/a"), shell.read("out/b")], [b"a", b"b"]);
}

fn filters_copies_and_deletes(shell: &Shell) {
    for name in [
        "site/page",
        "site/x/new.log",
        "site/keep.log",
        "back/own.log",
    ] {
        shell.write(name, name);
    }
    shell.run("put a www/old.log");
    for sides in ["site s3://www", "s3://www back"] {
        let report = shell.json(&format!(
            "sync {sides} --delete --exclude *.log --include keep*"
        ));
        assert_eq!(
            [&report["copied"], &report["deleted"], &report["excluded"]],
            [2, 0, 1]
        );
    }
    shell.says("sync site s3://www --dry-run --exclude x", 0, "write 'x/*'");
    shell.says("sync site s3://www --exclude x/", 2, "matches no file");
}

fn names_what_is_left_out(shell: &Shell) {
    shell.write("disk/closed/inner", "inner");
    shell.run("put a backup/surplus");
    // A directory that cannot be listed, and one whose files cannot be reached.
    for mode in [0o000, 0o400] {
        shell.write("disk/open", mode.to_string());
        shell.chmod("disk/closed", mode);
        let output = shell
            .unprivileged("sync disk s3://backup --delete")
            .output()
            .unwrap();
        shell.chmod("disk/closed", 0o700);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("disk/closed"));
        assert_eq!(shell.run("get backup/open"), mode.to_string());
        assert_eq!(shell.run("get backup/surplus"), "a");
    }

    for (target, link) in [
        ("../site", "disk/folder"),
        ("../b", "disk/file"),
        (".", "disk/loop"),
    ] {
        symlink(target, shell.dir.join(link)).unwrap();
        shell.says(
            "sync disk s3://backup",
            0,
            &format!("{link}: it is a symbolic link"),
        );
    }
    shell.says(
        "sync disk s3://backup --follow-links",
        0,
        "disk/loop: it leads to",
    );
    assert_eq!(
        shell.run("get backup/folder/page") + &shell.run("get backup/file"),
        "site/pageb"
    );
}
