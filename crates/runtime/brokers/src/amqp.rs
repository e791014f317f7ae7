//! A publisher for one exchange of an AMQP 0-9-1 broker, such as RabbitMQ.
//!
//! The broker also confirms a message that reached no queue, but returns that message first. A
//! return has no number, and lapin attaches it to the next confirm, which can belong to another
//! message. So messages go out in *batches* on one channel, and a batch is judged only when all its
//! confirms have arrived. By then, all its returns are known, and each is recognized by its body.
//!
//! During an *alarm*, RabbitMQ stops reading from its publishers. It still processes what they have
//! sent when the alarm ends, even if they have disconnected. So each new attempt would add a copy.
//! Instead, the publisher keeps its connection, sends nothing more, and reports the alarm. A later
//! attempt with the same message gets the confirm of the first one.

mod connection;
mod socket;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::pin::pin;

use api::broker::{AmqpAddress, Message, PublishError};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use lapin::{Channel, Confirmation, Event};
use tokio::time::{Instant, sleep_until};

use self::connection::{Connection, describe};
use crate::dial::Dialer;
use crate::jobs::{IDLE, Job, Jobs, MAX_JOBS, TIMEOUT, before, late};

/// Publishes jobs until the queue has been idle for a while.
pub(crate) async fn run(dialer: Dialer, address: AmqpAddress, mut jobs: Jobs) {
    let mut idle_at = Instant::now() + IDLE;
    while let Some(first) = jobs.next_or_close(idle_at).await {
        idle_at = match before(first.deadline, Session::open(&dialer, &address)).await {
            Ok(session) => session.run(first, &mut jobs).await,
            Err(why) => {
                // The jobs that came meanwhile would each fail in the same way.
                fail(&mut with_waiting(first, &mut jobs), &why);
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

/// The messages of one connection.
struct Session<'a> {
    dialer: &'a Dialer,
    address: &'a AmqpAddress,
    connection: Connection,
    channel: Channel,
    events: BoxStream<'static, Event>,
    /// The error for callers while the broker does not read, because it lacks memory or disk space.
    alarm: Option<String>,
    /// The jobs whose messages wait for their confirms.
    batch: Vec<Job>,
    /// The last messages that were confirmed after their callers had left.
    unclaimed: VecDeque<Message>,
    used_at: Instant,
}

impl<'a> Session<'a> {
    async fn open(dialer: &'a Dialer, address: &'a AmqpAddress) -> Result<Self, String> {
        let connection = Connection::open(dialer, address).await?;
        let events = connection.amqp.events_listener().boxed();
        let prepared = connection.prepare(address).await;
        Ok(Self {
            dialer,
            address,
            channel: prepared.map_err(|error| describe(dialer, &error))?,
            connection,
            events,
            alarm: None,
            batch: Vec::new(),
            unclaimed: VecDeque::new(),
            used_at: Instant::now(),
        })
    }

    /// Publishes until the connection fails or is idle. Returns when the target counts as idle.
    async fn run(mut self, first: Job, jobs: &mut Jobs) -> Instant {
        match self.serve(first, jobs).await {
            Ok(()) => self.connection.close().await,
            Err(why) => fail(&mut self.batch, &why),
        }
        self.used_at + IDLE
    }

    async fn serve(&mut self, first: Job, jobs: &mut Jobs) -> Result<(), String> {
        let mut next = Some(first);
        while let Some(first) = next {
            for job in with_waiting(first, jobs) {
                self.accept(job);
            }
            let confirms = self.publish(jobs).await?;
            self.judge(confirms)?;
            next = self.next_job(jobs).await?;
        }
        Ok(())
    }

    /// Adds a job to the batch, unless its result is already known. During an alarm, it always is.
    fn accept(&mut self, mut job: Job) {
        self.used_at = Instant::now();
        let mut unclaimed = self.unclaimed.iter();
        if let Some(index) = unclaimed.position(|message| *message == job.message) {
            self.unclaimed.remove(index);
            job.finish(Ok(()));
        } else if let Some(alarm) = &self.alarm {
            job.finish(Err(alarm.clone()));
        } else {
            job.timeout_error.get_or_init(unconfirmed);
            self.batch.push(job);
        }
    }

    /// Sends the batch, and waits for all its confirms. An alarm suspends the deadline, so only the
    /// end of the broker's heartbeats ends a blocked connection.
    async fn publish(&mut self, jobs: &mut Jobs) -> Result<Vec<Confirmation>, String> {
        let messages: Vec<_> = self.batch.iter().map(|job| job.message.clone()).collect();
        let mut confirms = pin!(connection::publish(
            self.channel.clone(),
            self.address,
            messages
        ));
        let mut deadline = Instant::now() + TIMEOUT;
        loop {
            let is_blocked = self.alarm.is_some();
            tokio::select! {
                biased;
                confirms = &mut confirms => {
                    return confirms.map_err(|error| describe(self.dialer, &error));
                }
                Some(event) = self.events.next() => {
                    self.handle(event)?;
                    if is_blocked {
                        deadline = Instant::now() + TIMEOUT;
                    }
                }
                Some(job) = jobs.next(), if is_blocked => self.accept(job),
                () = sleep_until(deadline), if !is_blocked => {
                    for job in &mut self.batch {
                        job.finish_with(Err(unconfirmed()));
                    }
                    return Err(late());
                }
            }
        }
    }

    /// Gives each job of the batch its result. Fails if the broker has returned an unknown message,
    /// because any of the confirms could then belong to a lost one.
    fn judge(&mut self, confirms: Vec<Confirmation>) -> Result<(), String> {
        let acks: Vec<_> = confirms.iter().map(Confirmation::is_ack).collect();
        let mut returns = Vec::new();
        for returned in confirms.into_iter().filter_map(Confirmation::take_message) {
            let reason = self.dialer.quote(returned.reply_text.as_str().as_bytes());
            let why = format!(
                "the message reaches no queue ({reason}); bind a queue to the exchange and the \
                 routing key"
            );
            let body = returned.delivery.data;
            if !self.batch.iter().any(|job| job.message.body == body) {
                return Err(why);
            }
            returns.push((body, why));
        }

        for (mut job, is_ack) in self.batch.drain(..).zip(acks) {
            if let Some((_, why)) = returns.iter().find(|(body, _)| job.message.body == *body) {
                job.finish(Err(why.clone()));
            } else if !is_ack {
                let why = "the broker rejects the message (basic.nack); a queue may be full";
                job.finish_with(Err(PublishError::Partial(why.to_owned())));
            } else if job.is_awaited() {
                job.finish(Ok(()));
            } else {
                self.unclaimed.truncate(MAX_JOBS - 1);
                self.unclaimed.push_front(job.message);
            }
        }
        // The callers that have left need time to come back for their confirms.
        self.used_at = Instant::now();
        Ok(())
    }

    /// Waits for a job. Returns `None` if the connection is idle.
    async fn next_job(&mut self, jobs: &mut Jobs) -> Result<Option<Job>, String> {
        loop {
            tokio::select! {
                biased;
                Some(event) = self.events.next() => self.handle(event)?,
                job = jobs.next() => return Ok(job),
                () = sleep_until(self.used_at + IDLE) => return Ok(None),
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::ConnectionBlocked(reason) => {
                let reason = self.dialer.quote(reason.as_bytes());
                let alarm = format!("the broker blocks its publishers: {reason}");
                fail(&mut self.batch, &alarm);
                self.alarm = Some(alarm);
            }
            Event::ConnectionUnblocked => self.alarm = None,
            // The channel of a refused declaration reports its end too, but is not in use.
            Event::Error(error)
                if !self.channel.status().connected()
                    || !self.connection.amqp.status().connected() =>
            {
                return Err(describe(self.dialer, &error));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns the error for a message that was sent but never confirmed. A quorum queue without a
/// majority withholds the confirm, although the other queues have taken the message.
fn unconfirmed() -> PublishError {
    PublishError::Partial(format!("{}, or a queue withholds its confirm", late()))
}

/// Returns `first`, and the jobs that are already in the queue.
fn with_waiting(first: Job, jobs: &mut Jobs) -> Vec<Job> {
    let waiting = std::iter::from_fn(|| jobs.waiting());
    let all = std::iter::once(first).chain(waiting);
    all.take(MAX_JOBS).collect()
}

fn fail(jobs: &mut [Job], why: &str) {
    for job in jobs {
        job.finish(Err(why.to_owned()));
    }
}
