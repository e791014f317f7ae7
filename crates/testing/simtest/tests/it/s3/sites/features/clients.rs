//! The steps of the applications that use the bucket.

use serde_json::{Value, json};

use super::Program;
use super::oracle::{Cause, Written};
use super::settings::FIRST_CHOSEN_YEAR;
use super::view::Version;

/// There are few keys, so that the sites and the features often meet at the same one.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

pub const BYPASS: &str = "x-amz-bypass-governance-retention:true";

impl Program {
    pub(super) async fn write(&mut self, nth: usize) {
        let key = *self.random.pick(&KEYS);
        self.write_key(nth, key, "").await;
    }

    /// Writes a short object, an object that needs a stream of its own, or an object in parts.
    pub(super) async fn write_key(&mut self, nth: usize, key: &str, headers: &str) {
        self.writes += 1;
        let mut content = format!("write {:03}", self.writes);
        let site = &self.sites.all[nth];
        let put = format!("PUT /docs/{key} {headers}");
        let response = match self.random.below(10) {
            0 => {
                let parts = [content.repeat(600), content];
                content = parts.concat();
                site.upload(key, headers, &parts.each_ref().map(String::as_str))
                    .await
            }
            kind => {
                // The longer contents are worth compressing.
                let repeats = [8000, 600, 600].get(kind as usize - 1).copied();
                content = content.repeat(repeats.unwrap_or(1));
                site.ok(&put, &content).await
            }
        };

        let version = Version {
            key: key.into(),
            id: response.version(),
            is_marker: false,
        };
        let written = Written {
            site: nth,
            content,
            retention_year: site.lock_of(&version).await.year,
        };
        self.oracle.written.insert(version, written);
        self.observe(nth, Cause::Client).await;
    }

    pub(super) async fn delete(&mut self, nth: usize) {
        let key = *self.random.pick(&KEYS);
        let delete = format!("DELETE /docs/{key}");
        self.sites.all[nth].ok(&delete, "").await;
        self.observe(nth, Cause::Client).await;
    }

    pub(super) async fn remove_version(&mut self, nth: usize) {
        let version = self.pick_recent_version(nth);
        self.remove(nth, Vec::from_iter(version)).await;
    }

    /// Removes a delete marker that is the latest entry of its key.
    pub(super) async fn undelete(&mut self, nth: usize) {
        let latest = self.oracle.sites[nth].view.latest.values();
        let markers = Vec::from_iter(latest.filter(|version| version.is_marker).cloned());
        if !markers.is_empty() {
            let marker = self.random.pick(&markers).clone();
            self.remove(nth, vec![marker]).await;
        }
    }

    /// Deletes an object, and then removes all versions and delete markers of its key.
    pub(super) async fn purge(&mut self, nth: usize) {
        let key = *self.random.pick(&KEYS);
        let delete = format!("DELETE /docs/{key}");
        self.sites.all[nth].ok(&delete, "").await;
        self.observe(nth, Cause::Client).await;
        let versions = self.oracle.sites[nth].view.of_key(key);
        self.remove(nth, versions).await;
    }

    /// Deletes versions permanently, unless a lock protects them.
    pub(super) async fn remove(&mut self, nth: usize, versions: Vec<Version>) {
        let has_lock = self.oracle.sites[nth].settings.has_lock;
        let bypass = if has_lock { BYPASS } else { "" };
        for version in versions {
            let delete = format!("DELETE {} {bypass}", version.path());
            let response = self.sites.all[nth].send(&delete, "").await;
            assert!(matches!(response.status, 204 | 403), "{response:?}");
        }
        self.observe(nth, Cause::Client).await;
    }

    /// Changes the tags or the legal hold of a version, or extends its retention.
    pub(super) async fn change_attribute(&mut self, nth: usize) {
        let version = self.pick_recent_version(nth);
        let Some(version) = version.filter(|version| !version.is_marker) else {
            return;
        };
        let site = &self.sites.all[nth];
        let path = version.path();
        let has_lock = self.oracle.sites[nth].settings.has_lock;
        let what = match self.random.below(if has_lock { 3 } else { 1 }) {
            0 => {
                let tagged = site.set_tag(&path, &self.writes.to_string()).await;
                assert_eq!(tagged.status, 200, "{tagged:?}");
                "a tag".to_string()
            }
            1 => {
                let status = *self.random.pick(&["ON", "OFF"]);
                site.set_hold(&path, status).await;
                format!("the legal hold {status}")
            }
            _ => {
                let mode = *self.random.pick(&["GOVERNANCE", "COMPLIANCE"]);
                let year = FIRST_CHOSEN_YEAR + self.random.below(3) as u32;
                let put = format!("PUT {path}&retention");
                let response = site.send(&put, &retention(mode, year)).await;
                assert!(matches!(response.status, 200 | 403), "{response:?}");
                format!("{mode} until {year}: {}", response.status)
            }
        };
        self.oracle
            .journal
            .note(format!("  {version:?} gets {what}"));
        self.observe(nth, Cause::Client).await;
    }

    /// Undoes the last change in the history of the bucket, as `kvfs undo` does.
    pub(super) async fn undo(&mut self, nth: usize) {
        if self.oracle.sites[nth].settings.history.is_none() {
            return;
        }
        let site = &self.sites.all[nth];
        let page = site.ok("GET /docs?changes&last=1", "").await;
        let page: Value = serde_json::from_str(&page.body).unwrap();
        if let Some(cursor) = page["changes"][0]["cursor"].as_str() {
            let request = json!({ "changes": [{ "first": cursor, "last": cursor }] });
            site.ok("POST /docs?revert", &request.to_string()).await;
        }
        self.observe(nth, Cause::Client).await;
    }

    /// Returns one of the two newest entries of a random key, whichever site has written it.
    fn pick_recent_version(&mut self, nth: usize) -> Option<Version> {
        let key = *self.random.pick(&KEYS);
        let versions = self.oracle.sites[nth].view.of_key(key);
        versions.into_iter().nth_back(self.random.below(2) as usize)
    }
}

/// Returns the document that sets a retention.
pub fn retention(mode: &str, year: u32) -> String {
    format!(
        "<Retention><Mode>{mode}</Mode><RetainUntilDate>{year}-01-01T00:00:00Z</RetainUntilDate>\
         </Retention>"
    )
}
