//! Limits the repeats that one refusing queue causes for the other queues of an exchange.
//!
//! If a queue is full, RabbitMQ rejects a message although its other queues have taken it. The
//! event must be sent again, and each attempt gives those queues another copy. So after such a
//! refusal, a bucket sends one event at a time, oldest first, and stops at the next refusal. The
//! pause doubles for as long as the same event is refused.
//!
//! A queue that has taken one event may be full again at once. So the *window*, which is the number
//! of concurrent events, doubles with each round that delivers without such a refusal, as in TCP's
//! slow start.
//!
//! Other failures leave no copies, and get only the short pauses of [`crate::store::rounds`]. Those
//! rounds also continue during a long pause, so they notice a skipped event or a changed target.

use std::time::Duration;

use api::broker::Broker;
use tokio::time::Instant;

/// Maximum number of open requests or unacknowledged messages of a round.
const MAX_WINDOW: usize = 16;

/// The first pause is short, because a queue with a consumer is often full only for a moment.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// A compromise between 288 copies a day, and the delay after the queue has been repaired.
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// How fast a bucket may send its events to a target.
pub(super) struct Throttle {
    window: usize,
    hold: Option<Hold>,
}

/// The pause after a refusal. It applies while `event` is the oldest one that waits for `broker`.
struct Hold {
    broker: Broker,
    event: u64,
    why: String,
    pause: Duration,
    until: Instant,
}

impl Default for Throttle {
    fn default() -> Self {
        Self {
            window: MAX_WINDOW,
            hold: None,
        }
    }
}

impl Throttle {
    /// Returns how many events a round may send at once.
    pub fn window(&self) -> usize {
        self.window
    }

    /// Returns the reason if nothing may be sent yet. `oldest` is the first undelivered event.
    pub fn holds(&self, broker: &Broker, oldest: u64) -> Option<&str> {
        let hold = self.hold_of(broker, oldest)?;
        (Instant::now() < hold.until).then_some(hold.why.as_str())
    }

    /// Records a round in which one queue has refused an event that others may have taken.
    pub fn hold(&mut self, broker: &Broker, oldest: u64, why: String) {
        let pause = match self.hold_of(broker, oldest) {
            Some(earlier) => (2 * earlier.pause).min(MAX_PAUSE),
            None => FIRST_PAUSE,
        };
        self.window = 1;
        self.hold = Some(Hold {
            broker: broker.clone(),
            event: oldest,
            why,
            pause,
            until: Instant::now() + pause,
        });
    }

    /// Records a round that has delivered events, and has left no copies of others.
    pub fn widen(&mut self) {
        self.window = (2 * self.window).min(MAX_WINDOW);
    }

    fn hold_of(&self, broker: &Broker, oldest: u64) -> Option<&Hold> {
        let hold = self.hold.as_ref();
        hold.filter(|hold| hold.event == oldest && hold.broker == *broker)
    }
}
