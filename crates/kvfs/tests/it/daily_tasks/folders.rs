//! Commands that list, describe, publish and undo one folder, and the report on many buckets.

use client::s3::S3Path;
use http::{HeaderMap, Method};

use super::Site;
use crate::support::wait;

#[test]
fn a_folder_is_tagged_listed_and_published() {
    let site = Site::start(1);
    // With the client file, a plain `put` would use the native API.
    let shell = &site.local;
    for name in ["a/1", "a/deep/2", "ab/3", "c/4", "top"] {
        shell.write(&format!("site/{name}"), name);
    }
    for (line, key) in [
        ("sync site s3://www", "a/1"),
        ("cp site/top s3://www/c/5", "c/5"),
        ("put site/top www/c/6", "c/6"),
    ] {
        shell.run(&format!("{line} --tag a=b+c --cache-control no-cache"));
        site.remote.says(&format!("stat www/{key}"), 0, "a=b+c");
        let path = S3Path {
            bucket: "www",
            key: key.as_bytes(),
            query: &[],
        };
        let (headers, _) = wait(async {
            let s3 = site.servers[0].s3();
            Ok(s3
                .send_request(Method::HEAD, path, HeaderMap::new(), String::new())
                .await?)
        });
        assert_eq!(headers["cache-control"], "no-cache");
    }
    shell.says("cp s3://www/top s3://www/x --tag a=b", 2, "only in uploads");

    assert_eq!(shell.run("ls --folders www"), "a/\nab/\nc/\ntop\n");
    assert_eq!(shell.run("ls --folders www/a"), "a/1\na/deep/\n");

    for (flags, expected) in [
        ("--read public --folder a", [200, 403, 403]),
        ("--read public --folder c/", [200, 403, 200]),
        ("--remove public --read public --folder c", [403, 403, 200]),
        ("--remove public", [403, 403, 403]),
    ] {
        shell.run(&format!("bucket access www {flags}"));
        let paths = ["/www/a/1", "/www/ab/3", "/www/c/4"];
        let found = paths.map(|path| wait(site.servers[0].probe(path)).0);
        assert_eq!(found, expected, "{flags}");
    }
    shell.run("bucket access www --read public");
    shell.says("bucket access www --private", 0, "remove the statement");
    shell.says("bucket access www --read bob --folder a", 2, "user add");
    shell.says("keys list --all --output json", 0, "built in");

    for nth in 0..4 {
        shell.run(&format!("mb more-{nth}"));
    }
    let report = shell.run("doctor");
    assert_eq!(report.matches("cannot be undone").count(), 1, "{report}");
    assert!(report.contains("applies to 4 others"), "{report}");
}

#[test]
fn a_folder_is_undone_from_versions() {
    let site = Site::start(1);
    let shell = &site.remote;
    shell.run("bucket create docs --versions");
    for key in ["a/deleted", "a/earlier", "a/replaced", "a/same", "ab"] {
        site.put(&format!("docs/{key}"), &[], "old");
    }
    shell.run("rm docs/a/earlier");

    // Write until the time in the list has advanced.
    let write = || {
        site.put("docs/a/new", &[], "new");
        shell.json("ls --versions docs/a/new")[0]["created_at"].clone()
    };
    let before = write();
    let since = std::iter::repeat_with(write)
        .find(|time| *time != before)
        .unwrap();
    shell.run("rm docs/a/deleted");
    for key in ["a/later", "a/replaced", "a/replaced", "ab"] {
        site.put(&format!("docs/{key}"), &[], "new");
    }

    let undo = format!("undo -r docs/a --since {}", since.as_str().unwrap());
    shell.run("bucket versions docs off");
    shell.says(&undo, 4, "keeps no new versions");
    shell.run("bucket versions docs on");
    shell.says(&format!("{undo} --dry-run"), 0, "would restore 2 (6 B)");
    assert_eq!(shell.json(&undo)["objects"], 2);
    let keys = ["a/deleted", "a/replaced", "a/later", "ab"];
    let found = keys.map(|key| shell.run(&format!("get docs/{key}")));
    assert_eq!(found, ["old", "old", "new", "new"]);
    shell.says("get docs/a/earlier", 3, "NoSuchKey");
    shell.says(&undo, 3, "no delete or replacement");
}

#[test]
fn a_folder_of_a_fork_names_the_missing_grant() {
    let site = Site::start(1);
    let shell = &site.remote;
    shell.run("bucket create docs");
    shell.run("bucket fork docs trial");

    let fix = "bucket access trial --read user/ann";
    shell.says("user add ann --read trial/a/", 0, fix);
    shell.says(fix, 0, "is a fork");
    shell.run("user check ann s3:GetObject trial/a/1");
}
