//! The header `Date` of responses.
//!
//! S3 clients adopt this time for their signatures, so it must come from the clock that checks
//! them. hyper could add the header, but it renews its text only when the system clock has passed
//! the next second. After a clock is set back, that text would stand still.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use http::HeaderValue;
use platform::Clock;

use crate::system::SystemClock;

/// Makes the values of the header. By default, it uses the system clock.
#[derive(Clone)]
pub struct DateHeader(pub Arc<dyn Clock>);

impl DateHeader {
    /// Returns the current time. Each thread formats a second only once.
    pub(crate) fn now(&self) -> HeaderValue {
        thread_local! {
            /// The Unix second of the previous response, and its text.
            static LAST: RefCell<Option<(u64, HeaderValue)>> = const { RefCell::new(None) };
        }
        let second = self.0.wall_ms() / 1000;
        LAST.with_borrow_mut(|last| match last {
            Some((known, value)) if *known == second => value.clone(),
            _ => {
                let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
                let value = HeaderValue::try_from(text).expect("a date is ASCII");
                *last = Some((second, value.clone()));
                value
            }
        })
    }
}

impl Default for DateHeader {
    fn default() -> Self {
        Self(Arc::new(SystemClock::new()))
    }
}

impl std::fmt::Debug for DateHeader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DateHeader")
    }
}
