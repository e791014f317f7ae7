//! The commands of `kvfs disk`, which take the names that the status prints.

use admin_api::endpoints::SET_STORE_REDUNDANCY;
use admin_api::status::servers::{NewRedundancy, RedundancyReport};
use serde_json::{Value, json};
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;

use super::*;

const REMOVE: &str = "kvfs disk remove server1:/mnt/d6";
const CONVERT: &str = "kvfs disk remove server1:/mnt/d6 --yes";

#[test]
fn wrong_names_are_explained() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 1])).await;
        #[rustfmt::skip]
        let cases = [
            ("/mnt/d1",         2, "such as a:/mnt/d2"),
            ("server1:",        2, "such as a:/mnt/d2"),
            ("server9:/mnt/d1", 3, "there is no server \"server9\""),
            ("server1:/mnt/d9", 3, "only server1:/mnt/d1, server1:/mnt/d2"),
            ("server2:disk2",   3, "only server2:/mnt/d1"),
        ];
        for verb in "remove lose relabel drain replace detach attach".split(' ') {
            for (name, code, part) in cases {
                expect(&site, 0, &format!("kvfs disk {verb} {name}"), code, part).await;
            }
        }
        let last = "kvfs disk remove server2:/mnt/d1";
        expect(&site, 0, last, 4, "`kvfs cluster remove server2`").await;
    })
}

#[test]
fn each_form_of_a_name_finds_the_disk() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        let names = [
            "server1:/mnt/d2",
            "server1:/mnt/d2/",
            "server1:disk2",
            "server1:2",
            "2.server1.kvfs:9002",
        ];
        for (weight, name) in (5..).zip(names) {
            let line = format!("kvfs disk relabel {name} --weight {weight} --class ssd");
            let node = json_of(&site, &line).await;
            assert_eq!(node["disk"], "server1:/mnt/d2", "{name}");
            assert_eq!(node["weight"], weight, "{name}");
        }
        site.run(0, "kvfs disk relabel server1:1 --weight 9").await;
        let changed = site.run(0, "kvfs disk relabel server1:2 --weight 27").await;
        assert!(
            changed.text.contains("was 50.0%, and is now 75.0%"),
            "{}",
            changed.text
        );
        let list = site.run(0, "kvfs disk list").await.text;
        let labelled: Vec<_> = list.lines().filter(|line| line.contains("ssd")).collect();
        assert!(
            matches!(labelled[..], [line] if line.starts_with("server1:/mnt/d2")),
            "{list}"
        );
    })
}

#[test]
fn events_have_the_name_in_their_text_and_the_address_as_their_subject() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        json_of(&site, "kvfs disk relabel server1:2 --weight 9").await;

        let page = json_of(&site, "kvfs events --limit 100").await;
        let events = page["events"].as_array().unwrap();
        let labelled = events
            .iter()
            .rfind(|event| event["kind"] == "node-labelled");
        let labelled = labelled.unwrap();
        assert_eq!(labelled["subject"], "2.server1.kvfs:9002");
        assert_eq!(
            labelled["text"],
            "The weight, class or failure domain of disk server1:/mnt/d2 was set"
        );
        for event in events {
            assert!(!event["text"].to_string().contains(".kvfs:"), "{event}");
        }
    })
}

#[test]
fn only_a_disk_that_is_down_is_lost_without_force() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let lose = "kvfs disk lose server1:/mnt/d4";
        // The refusal names the current command, whichever command has caused it.
        for line in [lose, "kvfs node lose 4.server1.kvfs:9002"] {
            let advice = "`kvfs disk drain server1:/mnt/d4 --wait`";
            expect(&site, 0, line, 4, advice).await;
        }

        site.mounts(0).fail("/mnt/d4".as_ref(), MountFault::Dead);
        until_warning(&site, 0, WarningCode::DiskFailed).await;
        let result = json_of(&site, lose).await;
        assert_eq!(result, json!({ "lost": "server1:/mnt/d4" }));
        let nodes = site.status(0).await.unwrap().nodes;
        let lost = nodes.iter().filter(|node| node.lost);
        let lost: Vec<_> = lost.map(|node| node.disk.as_deref()).collect();
        assert_eq!(lost, [Some("server1:/mnt/d4")]);

        expect(&site, 0, "kvfs disk remove server1:/mnt/d4", 0, "removed").await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn detach_and_attach_print_the_next_step_and_can_be_repeated() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let detach = "kvfs disk detach server1:/mnt/d2";
        let attach = "kvfs disk attach server1:/mnt/d2";
        expect(&site, 0, attach, 0, "is already attached").await;
        expect(&site, 0, detach, 0, &format!("`{attach}`")).await;
        expect(&site, 0, detach, 0, "is already detached").await;
        expect(&site, 0, detach, 0, " /mnt/d2` on server1").await;
        read(&site, 0, 0..5).await;

        let change = json_of(&site, attach).await;
        assert_eq!(change["changed"], true);
        assert_eq!(change["disk"]["path"], "/mnt/d2");
        until_verdict(&site, 0, HealthCode::Safe).await;
        let replace = "kvfs disk replace server1:/mnt/d2";
        expect(&site, 0, replace, 0, "already uses the disk there").await;
    })
}

#[test]
fn status_names_the_command_that_completes_a_removal() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let remove = "kvfs disk remove server1:/mnt/d2";
        expect(&site, 0, "kvfs disk drain server1:/mnt/d2", 0, "").await;
        until_printed(&site, 0, &format!("`{remove}`")).await;
        let result = json_of(&site, remove).await;
        assert_eq!(
            result,
            json!({ "removed": "server1:/mnt/d2", "rewritten": 0 })
        );
    })
}

#[test]
fn removal_converts_the_objects_only_with_consent() {
    on_one_thread(async {
        let site = with_stripes().await;
        expect(&site, 0, REMOVE, 4, "redundancy of the store to copies").await;
        expect(&site, 0, REMOVE, 4, &format!("`{CONVERT}`")).await;
        assert_eq!(redundancy(&site).await.ec.as_deref(), Some("4+2"));

        let result = json_of(&site, CONVERT).await;
        assert!(result["rewritten"].as_u64() >= Some(2), "{result}");
        check_shrunk(&site).await;
    })
}

#[test]
fn interrupted_conversion_continues_and_returns_to_the_usual_setting() {
    on_one_thread(async {
        let site = with_stripes().await;
        // Drop the command as soon as it has changed the setting, as Ctrl-C would.
        tokio::select! {
            output = site.run(0, CONVERT) => panic!("it was not interrupted: {output:?}"),
            () = async {
                while redundancy(&site).await.setting == "auto" {
                    pass(SECOND / 100).await;
                }
            } => {}
        }
        site.restart(0).await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        let report = redundancy(&site).await;
        assert_eq!(report.setting, "copies");
        assert_eq!(report.usual_setting.as_deref(), Some("auto"));

        expect(&site, 0, CONVERT, 0, "removed").await;
        check_shrunk(&site).await;
    })
}

#[test]
fn setting_of_the_owner_replaces_an_interim_one() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let interim = NewRedundancy {
            setting: "copies".into(),
            is_interim: true,
        };
        let admin = site.clients[0].admin();
        for _ in 0..2 {
            let report = admin.send(&SET_STORE_REDUNDANCY, &interim).await.unwrap();
            assert_eq!(report.usual_setting.as_deref(), Some("auto"));
        }

        expect(&site, 0, "kvfs cluster redundancy copies", 0, "").await;
        expect(&site, 0, "kvfs disk remove server1:/mnt/d4", 0, "removed").await;
        assert_eq!(redundancy(&site).await.setting, "copies");
    })
}

#[test]
fn conversion_leaves_the_scheme_of_a_bucket_to_its_owner() {
    on_one_thread(async {
        let site = with_stripes().await;
        expect(&site, 0, "kvfs bucket redundancy data --ec 4+2", 0, "").await;
        expect(&site, 0, CONVERT, 4, "`kvfs bucket redundancy data`").await;
        assert_eq!(redundancy(&site).await.setting, "auto");

        expect(&site, 0, "kvfs bucket redundancy data --ec 3+2", 0, "").await;
        expect(&site, 0, CONVERT, 0, "removed").await;
        read_large(&site, 0, 0..2).await;
    })
}

#[test]
fn dead_disk_is_removed_after_a_conversion() {
    on_one_thread(async {
        let site = with_stripes().await;
        site.mounts(0).fail("/mnt/d6".as_ref(), MountFault::Dead);
        until_warning(&site, 0, WarningCode::DiskFailed).await;
        expect(&site, 0, CONVERT, 0, "removed").await;
        check_shrunk(&site).await;
    })
}

#[test]
fn status_offers_the_conversion_after_the_repair_delay() {
    on_one_thread(async {
        let site = with_stripes().await;
        site.mounts(0).fail("/mnt/d6".as_ref(), MountFault::Dead);
        until_printed(&site, 0, &format!("`{REMOVE}`, which offers to convert")).await;
        expect(&site, 0, CONVERT, 0, "removed").await;
        check_shrunk(&site).await;
    })
}

/// Starts a server with six disks, and two large objects in 4+2.
async fn with_stripes() -> Site {
    let site = start(Shape::of(&[6])).await;
    for nth in 0..2 {
        assert!(put_large(&site, nth).await);
    }
    until(&site, 0, |status| status.data.stripes >= 2).await;
    site
}

/// Checks that the store of [`with_stripes`] has five disks, its usual setting and all objects.
async fn check_shrunk(site: &Site) {
    let report = redundancy(site).await;
    assert_eq!(
        (report.setting.as_str(), report.ec, report.usual_setting),
        ("auto", None, None)
    );
    let status = until_verdict(site, 0, HealthCode::Safe).await;
    assert_eq!((status.nodes.len(), status.data.stripes), (5, 0));
    read(site, 0, 0..5).await;
    read_large(site, 0, 0..2).await;
}

async fn redundancy(site: &Site) -> RedundancyReport {
    let output = site.run(0, "kvfs cluster redundancy --json").await;
    output.json().unwrap()
}

async fn json_of(site: &Site, line: &str) -> Value {
    site.run(0, &format!("{line} --json")).await.json().unwrap()
}
