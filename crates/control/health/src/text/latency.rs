//! The notes about slow disks and links. They state what was measured, and claim no fault, because
//! a hard disk among SSDs and a distant site give the same figures.

use bootstrap::sizes::human;
use platform::latency::Access;

use super::figures::some_of;
use crate::problem::latency::{Delay, SlowLink};

pub(super) fn slow_disk(name: &str, delay: &Delay) -> String {
    format!(
        "the disk {name} is slower than the others: in the last minute, its {}. That is normal if \
         it is a slower kind of disk",
        measurement(delay, "disk")
    )
}

pub(super) fn slow_link(link: &SlowLink) -> String {
    let peers = Vec::from_iter(link.peers.iter().cloned());
    let noun = if peers.len() == 1 {
        "server"
    } else {
        "servers"
    };
    let how_slow = match link.delay.usual_us {
        Some(_) => "slower than the other links",
        None => "slow",
    };
    format!(
        "the network between server {} and {noun} {} is {how_slow}: in the last minute, {}. The \
         disks account for at most {}. Such a delay is normal between distant sites",
        link.server,
        some_of(&peers, "and"),
        measurement(&link.delay, "link"),
        milliseconds(link.disk_us)
    )
}

/// Returns a text such as `writes of 4 KiB took 90 ms on average, compared with …`.
fn measurement(delay: &Delay, part: &str) -> String {
    let requests = match delay.access {
        Access::Read => "reads",
        Access::Write => "writes",
    };
    let size = human(delay.request_bytes);
    let latency = milliseconds(delay.latency_us);
    let comparison = delay.usual_us.map_or(String::new(), |usual| {
        format!(
            ", compared with {} on a typical {part}",
            milliseconds(usual)
        )
    });
    format!("{requests} of {size} took {latency} on average{comparison}")
}

fn milliseconds(micros: u64) -> String {
    let decimals = usize::from(micros < 10_000);
    format!("{:.decimals$} ms", micros as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_give_the_figures() {
        let delay = Delay {
            access: Access::Write,
            request_bytes: 256 << 10,
            latency_us: 81_200,
            usual_us: Some(9_400),
        };
        assert_eq!(
            slow_disk("b:/mnt/d2", &delay),
            "the disk b:/mnt/d2 is slower than the others: in the last minute, its writes of 256 \
             KiB took 81 ms on average, compared with 9.4 ms on a typical disk. That is normal if \
             it is a slower kind of disk"
        );

        let link = SlowLink {
            server: "b".into(),
            peers: ["a".to_string()].into(),
            delay: Delay {
                usual_us: None,
                ..delay
            },
            disk_us: 12_000,
        };
        assert_eq!(
            slow_link(&link),
            "the network between server b and server a is slow: in the last minute, writes of 256 \
             KiB took 81 ms on average. The disks account for at most 12 ms. Such a delay is \
             normal between distant sites"
        );
    }
}
