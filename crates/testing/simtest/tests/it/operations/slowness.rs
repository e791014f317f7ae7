//! The notes that name a slow disk or a slow link.

use std::time::Duration;

use futures_util::future::join_all;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use sim::network::LinkFault;

use super::*;
use crate::support::MS;

const DISK_TIME: Duration = Duration::from_millis(4);

/// 8 Mbit/s.
const THROTTLED: LinkFault = LinkFault::Throttled(1_000_000);

const OBJECT_BYTES: usize = 100_000;

/// The time in which a slow part must be named.
const NAMED_WITHIN: Duration = Duration::from_secs(95);

/// The time in which a part that has recovered must be forgotten.
const FORGOTTEN_WITHIN: Duration = Duration::from_secs(35);

/// A store in which each server gets an upload every two seconds.
struct Loaded {
    site: Site,
    uploads: u64,
}

impl Loaded {
    async fn start(shape: Shape) -> Self {
        let site = start(shape).await;
        for nth in site.running() {
            site.cluster.power().set_disk_time(Server(nth), DISK_TIME);
        }
        Self { site, uploads: 0 }
    }

    /// Uploads for this long, and then returns the notes about slow parts.
    async fn notes_after(&mut self, time: Duration) -> Vec<String> {
        let end = tokio::time::Instant::now() + time;
        while tokio::time::Instant::now() < end {
            let servers = self.site.running();
            let (site, first) = (&self.site, self.uploads);
            let uploads = servers.iter().map(|&nth| async move {
                let number = first + nth as u64;
                let key = format!("load-{number}");
                let body = content(number, OBJECT_BYTES).into();
                let put = site.clients[nth].send(Method::PUT, key.as_bytes(), body);
                put.await.unwrap();
            });
            tokio::join!(join_all(uploads), pass(2 * SECOND));
            self.uploads += servers.len() as u64;
        }
        let mut notes = self.site.status(0).await.unwrap().notes;
        notes.retain(|note| note.contains(" slow"));
        notes
    }

    /// Checks that one note begins like this, but not before the delay has lasted about a minute,
    /// and that it changes nothing else in the status.
    async fn expect_note(&mut self, beginning: &str) {
        let early = 50 * SECOND;
        assert_eq!(self.notes_after(early).await, [""; 0]);
        let notes = self.notes_after(NAMED_WITHIN - early).await;
        assert!(
            notes.len() == 1 && notes[0].starts_with(beginning),
            "{notes:?}"
        );

        let status = until_verdict(&self.site, 0, HealthCode::Safe).await;
        assert!(status.verdict.unwrap().next.is_none());
        expect(&self.site, 0, "kvfs status", 0, beginning).await;
        expect(&self.site, 0, "kvfs status --check", 0, "").await;
    }

    async fn expect_no_note_after(&mut self, time: Duration) {
        assert_eq!(self.notes_after(time).await, [""; 0]);
    }

    /// Returns the average seconds of the writes that the metrics of server 0 show for a label.
    async fn write_seconds(&self, kind: &str, label: &str) -> f64 {
        let metrics = self.site.clients[0].probe("/metrics").await.unwrap();
        let value = |name: &str| {
            let series = format!("kvfs_{kind}_{name}_total{{{kind}=\"{label}\"}} ");
            let found = metrics.lines().find_map(|line| line.strip_prefix(&series));
            let found = found.unwrap_or_else(|| panic!("{series} is not in:\n{metrics}"));
            found.parse::<f64>().unwrap()
        };
        value("write_seconds") / value("writes")
    }
}

#[test]
fn slow_disk_is_named_and_then_forgotten() {
    for (shape, server) in [(THREE, 2), (Shape::of(&[3]), 0)] {
        on_one_thread(async {
            let mut store = Loaded::start(shape).await;
            let slow = MountFault::Slow(10 * DISK_TIME);
            store.site.mounts(server).fail("/mnt/d1".as_ref(), slow);
            let note = format!("the disk {}:/mnt/d1 is slower", Server(server));
            store.expect_note(&note).await;
            if server == 0 {
                let slow = store.write_seconds("disk", "/mnt/d1/kvfs").await;
                let usual = store.write_seconds("disk", "/mnt/d2/kvfs").await;
                assert!(slow > 5.0 * usual, "{slow} s and {usual} s");
            }

            store.site.mounts(server).mend();
            store.expect_no_note_after(FORGOTTEN_WITHIN).await;
        })
    }
}

#[test]
fn slow_link_is_named_and_then_forgotten() {
    on_one_thread(async {
        let mut store = Loaded::start(THREE).await;
        let [first, second, slow] = [0, 1, 2].map(Server);
        for other in [first, second] {
            let network = store.site.cluster.network();
            network.fail_link(other, slow, THROTTLED);
            network.fail_link(slow, other, THROTTLED);
        }
        let note = format!("the network between server {slow} and servers {first} and {second} is");
        store.expect_note(&note).await;
        let slow = store.write_seconds("peer", &slow.to_string()).await;
        let usual = store.write_seconds("peer", &second.to_string()).await;
        assert!(slow > 5.0 * usual, "{slow} s and {usual} s");

        store.site.cluster.network().mend();
        store.expect_no_note_after(FORGOTTEN_WITHIN).await;
    })
}

#[test]
fn nothing_is_named_in_an_even_store() {
    on_one_thread(async {
        let mut store = Loaded::start(THREE).await;
        store.expect_no_note_after(NAMED_WITHIN).await;

        let cluster = &store.site.cluster;
        for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let network = cluster.network();
            network.fail_link(Server(from), Server(to), THROTTLED);
            cluster.power().set_disk_time(Server(from), 20 * MS);
        }
        store.expect_no_note_after(NAMED_WITHIN).await;

        expect(&store.site, 0, "kvfs trace --summary", 0, "TOTAL TIME").await;
    })
}
