//! An S3 server that keeps everything in memory, for conformance tests and experiments.
//!
//! `cargo run -p s3 --example memory -- 127.0.0.1:9000 alice:secret-of-alice bob:secret-of-bob`
//!
//! Each further argument is a user, whose name is also the id of the access key.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use api::{Clock, request_id};
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use s3::front::{Front, Settings, router};
use s3::memory::Memory;
use s3::store::AccessKey;
use s3::wire::lifecycle::DAY_MS;

struct SystemClock(Instant);

impl Clock for SystemClock {
    fn wall_ms(&self) -> u64 {
        now_ms()
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:9000".into());
    let keys = arguments.map(|argument| {
        let (user, secret) = argument.split_once(':').unwrap_or((&argument, "secret"));
        let key = AccessKey {
            secret: secret.into(),
            user: user.into(),
        };
        (user.to_string(), key)
    });
    // Tests of lifecycle rules do not wait for days.
    let day_ms = std::env::var("DAY_MS")
        .ok()
        .and_then(|day| day.parse().ok());
    let day_ms = day_ms.unwrap_or(DAY_MS);
    let front = Front {
        providers: None,
        store: Arc::new(Memory::new(keys, now_ms).with_day(day_ms)),
        settings: Arc::new(Settings {
            cors: Vec::new(),
            region: None,
            domain: None,
            is_tls: false,
        }),
        clock: Arc::new(SystemClock(Instant::now())),
        audit: None,
    };

    let last = Arc::new(AtomicU64::new(0));
    let number = from_fn(move |request: Request, next: Next| {
        let id = last.fetch_add(1, Ordering::Relaxed).to_string();
        request_id::scope(Some(id.into()), next.run(request))
    });
    let service = router(front).layer(number);
    let listener = tokio::net::TcpListener::bind(&address).await?;
    println!("http://{}", listener.local_addr()?);
    axum::serve(
        listener,
        service.into_make_service_with_connect_info::<SocketAddr>(),
    )
    .await
}
