//! Slows down a client that guesses secrets, with a leaky bucket for each address.
//!
//! Each wrong secret adds a second to the *debt* of the client's address, and the debt shrinks in
//! real time. While it exceeds a limit, all attempts are refused, even one with the right secret.
//! Otherwise, the response would still reveal whether a guess was right.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use platform::sync::Mutex;

/// The debt for a wrong secret.
const COST: Duration = Duration::from_secs(1);

/// The debt above which attempts are refused. It allows ten wrong secrets in a row, which is more
/// than a person mistypes.
const MAX_DEBT: Duration = Duration::from_secs(9);

/// Maximum number of addresses. They need less than 1 MiB.
const MAX_ADDRESSES: usize = 10_000;

/// The monotonic time at which each address has paid off its debt.
#[derive(Default)]
pub(super) struct Guesses(Mutex<HashMap<Option<IpAddr>, Duration>>);

impl Guesses {
    /// Counts an attempt. Returns whether its client may learn the result.
    pub fn admit(&self, address: Option<IpAddr>, is_right: bool, now: Duration) -> bool {
        let mut all = self.0.lock();
        let paid_at = all.get(&address).map_or(now, |paid_at| now.max(*paid_at));
        if paid_at > now + MAX_DEBT {
            return false;
        }
        if !is_right {
            if all.len() >= MAX_ADDRESSES {
                all.clear();
            }
            all.insert(address, paid_at + COST);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_one_guess_a_second_and_delays_no_other() {
        let guesses = Guesses::default();
        for (host, second, expected) in [(1_u8, 0, 10), (2, 0, 10), (1, 1, 1), (1, 60, 10)] {
            let address = Some(IpAddr::from([192, 0, 2, host]));
            let now = Duration::from_secs(second);
            let admitted = (0..200).filter(|_| guesses.admit(address, false, now));
            assert_eq!(admitted.count(), expected);
        }
    }
}
