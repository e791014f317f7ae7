//! A publisher for one exchange of an AMQP 0-9-1 broker, such as RabbitMQ.
//!
//! All messages share one channel, and none waits for the previous one. The broker confirms them by
//! their number. It also confirms a message that reached no queue, but returns that message first.
//! A return has no number, so the message is recognized by its body.
//!
//! During an *alarm*, RabbitMQ stops reading from its publishers. It still processes what they have
//! sent when the alarm ends, even if they have disconnected. So each new attempt would add a copy.
//! Instead, the publisher keeps its connection, sends nothing more, and reports the alarm. A later
//! attempt with the same message gets the confirm of the first one.

mod connection;
mod frames;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use api::broker::{AmqpAddress, Message};
use tokio::time::{Instant, sleep_until};

use self::connection::{Connection, HEARTBEAT_S};
use self::frames::Frame;
use crate::dial::Dialer;
use crate::jobs::{IDLE, Job, Jobs, MAX_JOBS, TIMEOUT, before, late};

/// A broker that has sent nothing for this time is gone. Only this ends a blocked connection.
const SILENCE: Duration = Duration::from_secs(2 * HEARTBEAT_S as u64);

/// Publishes jobs until the queue has been idle for a while.
pub(crate) async fn run(dialer: Dialer, address: AmqpAddress, mut jobs: Jobs) {
    let mut idle_at = Instant::now() + IDLE;
    while let Some(mut first) = jobs.next_or_close(idle_at).await {
        let connect = async {
            let mut connection = Connection::open(&dialer, &address).await?;
            connection.prepare(&address).await?;
            Ok(connection)
        };
        idle_at = match before(first.deadline, connect).await {
            Ok(connection) => {
                let session = Session::new(&dialer, &address, connection);
                session.run(first, &mut jobs).await
            }
            Err(why) => {
                // The jobs that came meanwhile would each fail in the same way.
                let waiting: Vec<_> = std::iter::from_fn(|| jobs.waiting())
                    .take(MAX_JOBS)
                    .collect();
                first.finish(Err(why.clone()));
                for mut job in waiting {
                    job.finish(Err(why.clone()));
                }
                Instant::now() + IDLE
            }
        };
    }
}

/// Logs in to the virtual host.
pub(crate) async fn test(dialer: &Dialer, address: &AmqpAddress) -> Result<(), String> {
    Connection::open(dialer, address).await?.close().await;
    Ok(())
}

/// A message that the broker has not confirmed yet.
struct Sent {
    job: Job,
    /// The error, if the broker has returned the message.
    returned: Option<String>,
}

/// The part of a returned message that has arrived so far.
struct Returning {
    why: String,
    /// `None` until the header has arrived.
    body_bytes: Option<u64>,
    body: Vec<u8>,
}

/// The messages of one connection.
struct Session<'a> {
    dialer: &'a Dialer,
    address: &'a AmqpAddress,
    connection: Connection<'a>,
    /// The unconfirmed messages by their number, which starts at 1.
    sent: BTreeMap<u64, Sent>,
    last_tag: u64,
    /// The last messages that were confirmed after their callers had left.
    unclaimed: VecDeque<Message>,
    returning: Option<Returning>,
    used_at: Instant,
    heard_at: Instant,
    beat_at: Instant,
}

impl<'a> Session<'a> {
    fn new(dialer: &'a Dialer, address: &'a AmqpAddress, connection: Connection<'a>) -> Self {
        let now = Instant::now();
        Self {
            dialer,
            address,
            beat_at: now + connection.beat_every,
            connection,
            sent: BTreeMap::new(),
            last_tag: 0,
            unclaimed: VecDeque::new(),
            returning: None,
            used_at: now,
            heard_at: now,
        }
    }

    /// Publishes until the connection fails or is idle. Returns when the target counts as idle.
    async fn run(mut self, first: Job, jobs: &mut Jobs) -> Instant {
        self.accept(first);
        match self.serve(jobs).await {
            Ok(()) => self.connection.close().await,
            Err(why) => self.fail_callers(&why),
        }
        self.used_at + IDLE
    }

    async fn serve(&mut self, jobs: &mut Jobs) -> Result<(), String> {
        let mut timer = pin!(sleep_until(self.beat_at));
        loop {
            // A timer that fires early does no harm, so most messages need not move it.
            let wake_at = self.deadline().min(self.beat_at);
            if wake_at < timer.deadline() || timer.is_elapsed() {
                timer.as_mut().reset(wake_at);
            }
            let may_accept = self.sent.len() < MAX_JOBS || self.connection.alarm.is_some();
            tokio::select! {
                // Take all waiting jobs first, so that one write carries them.
                biased;
                job = jobs.next(), if may_accept => match job {
                    Some(job) => self.accept(job),
                    // The queue has closed, but its last jobs may still wait for their confirms.
                    None => return self.drain().await,
                },
                frame = self.connection.receive() => self.handle(frame?)?,
                () = &mut timer => {
                    let now = Instant::now();
                    if self.deadline() <= now {
                        return if self.sent.is_empty() { Ok(()) } else { Err(late()) };
                    }
                    if self.beat_at <= now {
                        self.connection.beat();
                        self.beat_at = now + self.connection.beat_every;
                    }
                }
            }
        }
    }

    async fn drain(&mut self) -> Result<(), String> {
        while self.sent.values().any(|sent| sent.job.is_awaited()) {
            let frame = before(self.deadline(), self.connection.receive()).await?;
            self.handle(frame)?;
        }
        Ok(())
    }

    /// Returns when the connection ends, unless something happens before.
    fn deadline(&self) -> Instant {
        match self.sent.first_key_value() {
            Some(_) if self.connection.alarm.is_some() => self.heard_at + SILENCE,
            Some((_, oldest)) => oldest.job.deadline,
            None => self.used_at + IDLE,
        }
    }

    fn accept(&mut self, mut job: Job) {
        self.used_at = Instant::now();
        if !job.is_awaited() {
            return;
        }
        let mut unclaimed = self.unclaimed.iter();
        if let Some(index) = unclaimed.position(|message| *message == job.message) {
            self.unclaimed.remove(index);
            return job.finish(Ok(()));
        }
        if let Some(alarm) = &self.connection.alarm {
            return job.finish(Err(alarm.clone()));
        }
        let mut abandoned = self.sent.values_mut().filter(|sent| !sent.job.is_awaited());
        if let Some(earlier) = abandoned.find(|sent| sent.job.message == job.message) {
            earlier.job = job;
            return;
        }

        let frames = frames::publish(self.address, &job.message, self.connection.frame_bytes);
        self.connection.send(&frames);
        self.last_tag += 1;
        let returned = None;
        self.sent.insert(self.last_tag, Sent { job, returned });
    }

    fn handle(&mut self, frame: Frame) -> Result<(), String> {
        self.heard_at = Instant::now();
        let mut bodies = self.sent.values().map(|sent| &sent.job.message.body);
        match (frame, &mut self.returning) {
            (Frame::Heartbeat, _) => {}
            (Frame::Blocked(_), _) => {
                let alarm = self.connection.alarm.clone().unwrap_or_default();
                self.fail_callers(&alarm);
            }
            (Frame::Unblocked, _) => {
                self.used_at = self.heard_at;
                for sent in self.sent.values_mut() {
                    sent.job.deadline = self.heard_at + TIMEOUT;
                }
            }
            (
                Frame::Confirm {
                    is_ack,
                    tag,
                    is_multiple,
                },
                None,
            ) if tag <= self.last_tag => self.confirm(is_ack, tag, is_multiple),
            (Frame::Return(reason), None) => {
                let reason = self.dialer.quote(&reason);
                self.returning = Some(Returning {
                    why: format!(
                        "the message reaches no queue ({reason}); bind a queue to the exchange \
                         and the routing key"
                    ),
                    body_bytes: None,
                    body: Vec::new(),
                });
            }
            // Only a body of a size that we have sent is collected.
            (Frame::Header(bytes), Some(returning))
                if returning.body_bytes.is_none()
                    && bodies.any(|body| body.len() as u64 == bytes) =>
            {
                returning.body_bytes = Some(bytes);
                return self.mark_returned();
            }
            (Frame::Body(part), Some(returning)) if returning.body_bytes.is_some() => {
                returning.body.extend(part);
                return self.mark_returned();
            }
            (other, _) => return Err(self.connection.unexpected(&other)),
        }
        Ok(())
    }

    fn confirm(&mut self, is_ack: bool, tag: u64, is_multiple: bool) {
        let tags = match (is_multiple, tag) {
            (true, 0) => 0..=self.last_tag,
            (true, _) => 0..=tag,
            (false, _) => tag..=tag,
        };
        for (_, mut sent) in self.sent.extract_if(tags, |_, _| true) {
            if let Some(why) = sent.returned {
                sent.job.finish(Err(why));
            } else if !is_ack {
                let why = "the broker rejects the message (basic.nack); a queue may be full";
                sent.job.finish(Err(why.to_owned()));
            } else if sent.job.is_awaited() {
                sent.job.finish(Ok(()));
            } else {
                self.unclaimed.truncate(MAX_JOBS - 1);
                self.unclaimed.push_front(sent.job.message);
            }
        }
    }

    /// If the returned body is complete, marks each message with that body. Fails if there is none,
    /// because any of the next confirms could then belong to a lost message.
    fn mark_returned(&mut self) -> Result<(), String> {
        let is_complete = |part: &mut Returning| part.body_bytes <= Some(part.body.len() as u64);
        let Some(returned) = self.returning.take_if(is_complete) else {
            return Ok(());
        };
        let mut is_known = false;
        for sent in self.sent.values_mut() {
            if sent.job.message.body == returned.body {
                sent.returned = Some(returned.why.clone());
                is_known = true;
            }
        }
        if is_known { Ok(()) } else { Err(returned.why) }
    }

    fn fail_callers(&mut self, why: &str) {
        for sent in self.sent.values_mut() {
            sent.job.finish(Err(why.to_owned()));
        }
    }
}
