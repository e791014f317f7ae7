//! Table tests of the rule that finds slow disks and links.

use super::*;

const KIB: u64 = 1024;

/// The length of the period that a report covers.
const PERIOD_US: u64 = 75_000_000;

/// Returns a steady load of `requests`, each of this size and latency.
fn steady(requests: u64, kib: u64, ms: u64) -> Summary {
    Summary {
        requests,
        bytes: requests * kib * KIB,
        mean_us: ms * 1000,
        sustained_us: ms * 1000,
        busy_us: (requests * ms * 1000).min(PERIOD_US),
    }
}

/// Returns a light load with this latency.
fn light(ms: u64) -> Summary {
    steady(100, 256, ms)
}

fn writes(summary: Summary) -> Summaries {
    Summaries {
        reads: None,
        writes: Some(summary),
    }
}

/// The reports of a store. Each server has a name of one letter.
#[derive(Default)]
struct Store(BTreeMap<String, LatencyReport>);

impl Store {
    /// Returns servers that each have one disk with 5 ms, and no requests to other servers.
    fn of(servers: &str) -> Self {
        let disks = servers.chars().map(|server| format!("{server}1"));
        disks.fold(Self::default(), |store, disk| store.disks(&disk, light(5)))
    }

    /// Returns three servers that write to each other in 10 ms.
    fn even() -> Self {
        Self::of("abc").links("ab ac ba bc ca cb", light(10))
    }

    fn report(&mut self, server: &str) -> &mut LatencyReport {
        self.0.entry(server.into()).or_default()
    }

    /// Sets the writes of disks such as `a1`.
    fn disks(mut self, disks: &str, summary: Summary) -> Self {
        for (server, slot) in disks.split(' ').map(|disk| disk.split_at(1)) {
            let disks = &mut self.report(server).disks;
            disks.insert(slot.parse().unwrap(), writes(summary));
        }
        self
    }

    /// Sets the writes across links such as `ab`, from `a` to `b`.
    fn links(mut self, links: &str, summary: Summary) -> Self {
        for (from, to) in links.split(' ').map(|link| link.split_at(1)) {
            self.report(from).peers.insert(to.into(), writes(summary));
        }
        self
    }

    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn reports(&self) -> Reports<'_> {
        let reports = self.0.iter();
        reports.map(|(name, all)| (name.as_str(), all)).collect()
    }

    /// Returns the slow disks as `a1`, and the slow links as `c-ab`.
    fn named(&self) -> String {
        let reports = self.reports();
        let disks = slow_disks(&reports).into_iter();
        let disks = disks.map(|slow| format!("{}{}", slow.disk.server, slow.disk.slot));
        let links = slow_links(&reports).into_iter();
        let links = links.map(|slow| format!("{}-{}", slow.server, String::from_iter(slow.peers)));
        Vec::from_iter(disks.chain(links)).join(" ")
    }
}

fn check<const N: usize>(table: [(&str, Store, &str); N]) {
    for (case, store, expected) in table {
        assert_eq!(store.named(), expected, "{case}");
    }
}

#[test]
fn disk_is_named_if_it_is_slower_than_the_others() {
    let stall = Summary {
        sustained_us: 5000,
        ..light(500)
    };
    let one = || Store::of("a");
    #[rustfmt::skip]
    let table = [
        ("an even store", Store::even(), ""),
        ("ten times slower", Store::even().disks("c1", light(50)), "c1"),
        ("three times slower", Store::even().disks("c1", light(15)), "c1"),
        ("a little less", Store::even().disks("c1", light(14)), ""),
        ("a short stall", Store::even().disks("c1", stall), ""),
        ("all are slow", Store::even().disks("a1 b1 c1", light(500)), ""),
        ("most are slow", Store::even().disks("b1 c1", light(500)), ""),
        ("the only disk", one().disks("a1", light(500)), ""),
        ("one of two in a server", one().disks("a2", light(50)), "a2"),
        ("one of four in a server", one().disks("a2 a3", light(6)).disks("a4", light(50)), "a4"),
        ("too short to matter", one().disks("a1", light(1)).disks("a2", light(5)), ""),
        ("the other is idle", one().disks("a1", steady(2, 256, 5)).disks("a2", light(50)), ""),
        ("larger requests", Store::even().disks("c1", steady(6, 4096, 80)), ""),
        ("a hot disk", Store::even().disks("c1", steady(20_000, 256, 60)), ""),
        ("a large and slow disk", Store::even().disks("c1", steady(400, 256, 50)), "c1"),
        ("all are saturated, and one is slow",
            one().disks("a1 a2", steady(90_000, 4, 8)).disks("a3", steady(90_000, 4, 80)), "a3"),
        ("only the slowest are named",
            Store::of("abcdefg").disks("a2 b2 c2", light(90)).disks("a3", light(50)), "a2 b2 c2"),
    ];
    check(table);
}

#[test]
fn link_is_named_if_it_is_slower_than_the_others() {
    let even = Store::even;
    let idle = || Store::of("abc");
    #[rustfmt::skip]
    let table = [
        ("both directions", even().links("ac bc ca cb", light(500)), "c-ab"),
        ("only towards a server", even().links("ac bc", light(500)), "c-ab"),
        ("only from a server", even().links("ba bc", light(500)), "b-ac"),
        ("one pair", even().links("ab ba", light(500)), "b-a"),
        ("one gateway", idle().links("ab", light(10)).links("ac", light(500)), "c-a"),
        ("the last gateway", idle().links("cb", light(10)).links("ca", light(500)), "a-c"),
        ("all are slow", even().links("ab ac ba bc ca cb", light(500)), ""),
        ("too short to matter", idle().links("ab", light(5)).links("ac", light(24)), ""),
        ("a busy gateway", even().links("ab ac", steady(15_000, 256, 400)), ""),
        ("a gateway with larger requests", even().links("ab ac", steady(100, 4096, 160)), ""),
        ("the way to a busy gateway",
            even().links("ca cb", steady(15_000, 256, 400)).links("ac", light(400)), ""),
        ("a server with most of the chunks",
            idle().links("ab", light(10)).links("ac", steady(15_000, 256, 400)), ""),
        ("the only gateway has 8 Mbit/s", idle().links("ab ac", light(520)), "a-bc"),
        ("the only gateway is busy", idle().links("ab ac", steady(15_000, 256, 400)), ""),
        ("the only gateway is far away", idle().links("ab ac", steady(500, 4, 100)), ""),
        ("two servers with 8 Mbit/s", Store::of("ab").links("ab ba", light(260)), "b-a"),
    ];
    check(table);
}

#[test]
fn slow_disk_is_not_mistaken_for_a_link() {
    let behind = |ms| Store::even().links("ac bc", light(ms));
    #[rustfmt::skip]
    let table = [
        ("a slow disk", behind(105).disks("c1", light(100)), "c1"),
        ("one of two disks", behind(60).disks("c2", light(100)), "c2"),
        ("both are slow", behind(900).disks("c1", light(100)), "c1 c-ab"),
        ("a disk hangs", behind(2000).with(|store| store.report("c").has_stalled_disk = true), ""),
        ("no report", behind(2000).with(|store| store.0.retain(|name, _| name != "c")), ""),
    ];
    check(table);
}

#[test]
fn figures_are_those_of_the_delayed_requests() {
    let mut store = Store::even();
    for (to, ms) in [("b", 8), ("c", 300)] {
        let link = store.report("a").peers.get_mut(to).unwrap();
        link.reads = Some(light(ms));
    }
    let expected = SlowLink {
        server: "c".into(),
        peers: ["a".to_string()].into(),
        delay: Delay {
            access: Access::Read,
            request_bytes: 256 * KIB,
            latency_us: 300_000,
            usual_us: Some(8000),
        },
        disk_us: 0,
    };
    assert_eq!(slow_links(&store.reports()), [expected]);
}
