//! The settings of buckets, and disks.

use super::Site;
use crate::support::wait;

#[test]
fn settings_and_disks_are_changed_by_name() {
    let mut site = Site::start(4);
    site.local.run("target create hook http://127.0.0.1:1/");
    #[rustfmt::skip]
    let steps = [
        ("bucket add s3://vault/ --versions", 0, "created vault"),
        ("bucket create vault", 0, "you already have vault"),
        ("bucket lock vault --reset", 0, "no object lock"),
        ("bucket lock vault --days 2 --mode compliance", 0, "2 days (compliance)"),
        ("bucket lock vault --days 3", 0, "3 days (compliance)"),
        ("put file vault/locked", 0, "as version"),
        ("bucket lock vault --reset", 0, "no default retention"),
        ("rb vault --force", 4, "failed: vault/locked"),
        ("bucket create safe --lock", 0, "created safe"),
        ("bucket lock safe", 0, "no default retention"),
        ("bucket cors vault --allow example.org", 2, "expected * or an origin"),
        ("bucket cors vault --allow https://a.example", 0, "PUT"),
        ("bucket cors vault --allow * --methods get,head", 0, "https://a.example"),
        ("bucket cors vault --remove https://a.example", 0, "GET,HEAD"),
        ("bucket cors vault --remove https://a.example", 3, "no rule"),
        ("bucket cors vault --reset", 0, "no CORS rules"),
        ("bucket cors vault", 0, "no CORS rules"),
        ("bucket notify vault --target absent", 1, "absent"),
        ("bucket notify vault --target hook --suffix .jpg", 0, "s3:ObjectRemoved:*"),
        ("bucket notify vault --target hook --suffix .jpg --events put", 0, "hook-1"),
        ("bucket notify vault", 0, "*.jpg  s3:ObjectCreated:*\n"),
        ("bucket notify vault --remove hook", 0, "no events"),
        ("bucket notify vault --remove hook", 3, "no rule"),
    ];
    site.remote.write("file", "content");
    for (line, code, part) in steps {
        site.remote.says(line, code, part);
    }
    let shell = &site.local;
    shell.run("bucket redundancy safe --copies 2");
    shell.says("bucket redundancy safe", 0, "copies 2");

    let path = site.servers[0].disks[1].clone();
    let disk = format!("a:{}", path.display());
    shell.says("disk list", 0, &disk);
    shell.says(&format!("node relabel {disk} --weight 7"), 0, &disk);
    shell.says(&format!("disk relabel {disk} --weight 8"), 0, "weight 8");
    for flag in ["--drain", "--lose"] {
        shell.run(&format!("repair plan {flag} {disk}"));
    }
    shell.says("repair plan --lose a:/absent", 3, "kvfs disk list");
    shell.says("disk drain a:/absent", 3, "kvfs disk list");
    shell.says("disk drain d2", 2, "a:/mnt/d2");
    assert_eq!(
        shell.json(&format!("disk drain {disk}/"))["state"],
        "Draining"
    );
    shell.says(&format!("disk drain {disk} --undo"), 0, "is used again");

    wait(site.servers.stop());
    std::fs::remove_dir_all(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    wait(site.servers.start());
    shell.says("disk replace a:1", 0, "no new disk at this path");
    shell.says(&format!("disk replace {disk} --force"), 0, "accepted 1");
    assert_eq!(shell.run("get vault/locked"), "content");
}
