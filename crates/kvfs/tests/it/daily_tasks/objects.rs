//! Single objects, lists, deletes, `undo` and `share`.

use serde_json::json;

use super::{Shell, Site};
use crate::support::send;

#[test]
fn an_access_key_is_enough_for_objects() {
    let site = Site::start(1);
    site.remote.run("bucket create docs --versions");
    site.remote.run("mb s3://past");
    site.local.run("bucket history s3://past --keep 1d");
    let ann = site.user("ann --write docs/ann --write past/ann");
    for (shell, folder) in [(&site.remote, "root"), (&ann, "ann")] {
        stores_and_removes(shell, &format!("s3://past/{folder}"));
        undoes(shell, &format!("docs/{folder}/u"), "versions");
        undoes(shell, &format!("past/{folder}/u"), "history");
        shares(shell, &format!("docs/{folder}/ü+?%2F"));
    }
    for line in [
        "put one.txt docs/x",
        "get docs/root/u",
        "rm -r docs",
        "undo docs/root/u",
        "rb docs --force",
    ] {
        ann.says(line, 4, "AccessDenied");
    }
    assert_eq!(ann.run("ls"), "docs\npast\n");
    link_ends_with_its_key(&site);
    removes_versions(&site.remote);
    shows_names_as_text(&site);
    has_the_fields_of_the_native_api(&site);
    stat_shows_encryption(&site);
    super::changing_proxies::downloads_are_exact(&site);
}

fn stat_shows_encryption(site: &Site) {
    site.remote.says("stat past/root/u", 0, "encrypted no");
    for (algorithm, shown) in [("AES256", "SSE-S3"), ("aws:kms", "SSE-KMS with the key")] {
        site.put(
            "past/secret",
            &[("x-amz-server-side-encryption", algorithm)],
            "x",
        );
        site.remote.says("stat past/secret", 0, shown);
        site.local.says("stat past/secret", 0, shown);
    }
}

fn stores_and_removes(shell: &Shell, folder: &str) {
    shell.write("one.txt", "one");
    for (line, code, part) in [
        ("put one.txt @/d/a", 0, "/d/a: 3 B"),
        ("put - @/d/e/empty", 0, "0 B"),
        ("cp one.txt @/d.txt", 0, "copied 1"),
        ("put --create one.txt @/d/a", 4, "PreconditionFailed"),
        ("put one.txt @/x --ec 2+1", 2, "needs a URL key"),
        ("get @/d/a --range 1-", 0, "ne"),
        ("stat @/d/a", 0, "text/plain"),
        ("ls -l @", 0, "3 B  20"),
        ("ls -r @", 0, "/d/e/empty"),
        ("ls --recursive @/d", 0, "/d/e/empty"),
        ("ls -r --folders @", 2, "cannot be used with"),
        ("du @ --depth 2", 0, "/d/e/"),
        ("rm @/d/a --dry-run", 2, "needs -r"),
        ("rm -r @/d --dry-run", 0, "would delete 2 objects (3 B)"),
        ("rm -r @/d", 0, "deleted 2 objects"),
        ("rm -r @/d", 3, "no objects"),
        ("rm @/d.txt", 0, "removed past/"),
        ("rm @/d.txt", 3, "not found"),
        ("stat @/d.txt", 3, "not found"),
        ("get @/d.txt", 3, "NoSuchKey"),
        ("share @/d.txt", 3, "not found"),
    ] {
        shell.says(&line.replace('@', folder), code, part);
    }
    assert_eq!(shell.json(&format!("ls {folder}")), json!([]));
}

fn undoes(shell: &Shell, object: &str, from: &str) {
    let run = |line: &str| shell.run(&line.replace('@', object));
    run("put one.txt @");
    shell.says(&format!("undo {object}"), 3, "no delete or replacement");
    for change in ["rm @", "put - @"] {
        run(change);
        run("put - @2");
        assert!(run("undo @ --dry-run").starts_with("would restore"));
        assert_eq!(shell.json(&format!("undo {object}"))["from"], from);
        assert_eq!(run("get @"), "one");
        assert_eq!(run("get @2"), "");
    }
}

fn shares(shell: &Shell, object: &str) {
    let request = |method: &str, url: &str, body: &str| {
        let (host, path) = url.trim()["http://".len()..].split_once('/').unwrap();
        let head = format!("{method} /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close");
        let text = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        send(host, text.as_bytes())
    };
    let upload = shell.run(&format!("share {object} --upload"));
    assert_eq!(request("PUT", &upload, "sent").status, 200);
    assert_eq!(request("GET", &upload, "").status, 403);
    let download = shell.run(&format!("share {object} --for 7d"));
    assert!(download.contains("X-Amz-Expires=604800"), "{download}");
    assert_eq!(request("GET", &download, "").body, b"sent");
    shell.says(&format!("share {object} --for 8d"), 2, "1s to 7d");
}

fn link_ends_with_its_key(site: &Site) {
    let guest = site.user("guest --read docs --expires 1d");
    let keys = site.remote.json("keys list --all");
    let end = keys
        .as_array()
        .unwrap()
        .iter()
        .find_map(|key| key["expires_at"].as_str());
    let line = "share docs/root/u --for 7d";
    guest.says(line, 0, "when your access key expires");
    assert_eq!(guest.json(line)["expires_at"], end.unwrap());
    assert!(guest.json("share docs/root/u --for 1h")["expires_at"].as_str() < end);
}

fn removes_versions(shell: &Shell) {
    shell.run("put one.txt docs/v");
    shell.run("rm docs/v");
    let versions = shell.json("ls --versions docs/v");
    assert_eq!(versions[0]["is_delete_marker"], true);
    let remove = |at: usize| {
        format!(
            "rm docs/v --version {}",
            versions[at]["version_id"].as_str().unwrap()
        )
    };
    shell.run(&remove(0));
    assert_eq!(shell.run("get docs/v"), "one");
    shell.run(&remove(1));
    shell.says(&remove(1), 3, "not found");

    shell.says("rb past --force", 4, "nothing was deleted");
    shell.says("rb docs", 4, "BucketNotEmpty");
    shell.says(
        "rb docs --force --dry-run",
        0,
        "would delete 16 object versions",
    );
    shell.says("rb docs --force", 0, "removed docs with 16");
    shell.says("rb docs --force", 3, "NoSuchBucket");
}

fn shows_names_as_text(site: &Site) {
    let key = "past/odd/\x1b[2J\n/x";
    site.put(
        key,
        &[("x-amz-meta-by", "ann"), ("x-amz-tagging", "a=b")],
        "x",
    );
    for shell in [&site.remote, &site.local] {
        shell.says(
            &format!("stat {key}"),
            0,
            "metadata  by=ann\n  tag       a=b",
        );
    }
    for line in [
        "ls -l past",
        "ls --versions past",
        "du past/odd",
        "sync past/odd odd --dry-run",
        "rm -r past/odd --dry-run",
    ] {
        site.remote.says(line, 0, "\\u001b[2J\\u000a/");
    }
    assert_eq!(
        site.remote.json("du past")["folders"][2],
        json!({ "prefix": "root/", "objects": 2, "bytes": 3 })
    );
}

fn has_the_fields_of_the_native_api(site: &Site) {
    site.local.says("put - pas/k", 0, "created the bucket pas");
    let again = site.local.command("put - pas/k").output().unwrap();
    assert_eq!(again.stderr, b"");
    for (line, pointer) in [
        ("ls", "/0"),
        ("ls past/root", "/0"),
        ("stat past/root/u", ""),
    ] {
        let [native, s3] = [&site.local, &site.remote].map(|client| client.json(line));
        for (name, value) in native.pointer(pointer).unwrap().as_object().unwrap() {
            if name == "created_at" {
                // S3 has whole seconds.
                assert_eq!(
                    s3[0][name].as_str().unwrap()[..19],
                    value.as_str().unwrap()[..19]
                );
                continue;
            }
            let is_native = name == "version" || name == "chunks";
            let expected = if is_native { &json!(null) } else { value };
            assert_eq!(
                s3.pointer(&format!("{pointer}/{name}")),
                Some(expected),
                "{line}: {name}"
            );
        }
    }
    site.local
        .with_key("other", "secret")
        .says("ls", 0, "KVFS_SECRET_ACCESS_KEY is ignored");
}
