//! Sends requests to the brokers of a target, and opens the connections for them.

use std::collections::BTreeMap;
use std::time::Duration;

use api::broker::{HostPort, KafkaAddress};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use super::contacts::Contacts;
use super::link::Link;
use super::messages::{self, Code, Metadata};
use super::protocol::not_kafka;
use crate::dial::Dialer;

/// The next broker is asked as well if the previous one has not responded in this time.
const NEXT_BROKER: Duration = Duration::from_millis(250);

/// After this time, the error of one broker is reported even if others hang. It is below the
/// caller's deadline, whose error would name no cause.
const REPORT_AFTER: Duration = Duration::from_secs(8);

/// In a test, each broker gets less time than the whole test, so that the error can name a broker
/// that hangs.
const REACH_WITHIN: Duration = Duration::from_secs(5);

/// The open connections of a target.
pub(super) type Links = BTreeMap<HostPort, Link>;

/// The brokers of a target.
#[derive(Clone, Copy)]
pub(super) struct Cluster<'a> {
    pub dialer: &'a Dialer,
    pub address: &'a KafkaAddress,
}

impl Cluster<'_> {
    /// Returns the first response of a contact, and who has sent it. Otherwise, it returns the
    /// first error of a broker of the URL, because the other contacts may have left the cluster.
    pub async fn metadata(
        self,
        contacts: &mut Contacts<'_>,
        links: &mut Links,
        may_create: bool,
    ) -> Result<(Metadata, HostPort), String> {
        let hosts = contacts.in_order().to_vec();
        let of_url = &self.address.brokers;
        let report_at = Instant::now() + REPORT_AFTER;
        let mut unasked = hosts.iter().enumerate();
        let mut attempts = FuturesUnordered::new();
        let mut first_error: Option<String> = None;
        let (nth, link, metadata) = loop {
            if let Some((nth, host)) = unasked.next() {
                // A link in a pause stays in place, so that a new one does not evade the quota.
                let is_paused = links.get_mut(host).and_then(Link::pause_end).is_some();
                let link = if is_paused { None } else { links.remove(host) };
                // Any other host can turn out to belong to another cluster.
                let may_create = may_create && of_url.contains(host);
                attempts.push(async move { (nth, self.ask(host, link, may_create).await) });
            }
            match timeout(NEXT_BROKER, attempts.next()).await {
                Ok(Some((nth, Ok((link, metadata))))) => {
                    if contacts.accepts(&hosts[nth], &metadata) {
                        break (nth, link, metadata);
                    }
                }
                Ok(Some((nth, Err(error)))) => {
                    if of_url.contains(&hosts[nth]) {
                        first_error.get_or_insert(error);
                    }
                }
                Err(_) if first_error.is_none() || Instant::now() < report_at => {}
                Ok(None) | Err(_) => {
                    return Err(first_error.unwrap_or_else(|| "the target names no broker".into()));
                }
            }
        };

        contacts.learn(&metadata);
        for passed_over in &hosts[..nth] {
            contacts.demote(passed_over);
        }
        links.entry(hosts[nth].clone()).or_insert(link);
        Ok((metadata, hosts[nth].clone()))
    }

    /// Sends a record batch for each partition to their leader, and returns the result of each.
    /// Afterwards, `kept` holds a connection only if that connection can be used again.
    pub async fn produce(
        self,
        leader: &HostPort,
        kept: &mut Option<Link>,
        batches: Vec<(u32, Bytes)>,
    ) -> Result<BTreeMap<u32, Code>, String> {
        let mut link = match kept.take() {
            Some(link) => link,
            None => self.open(leader).await?,
        };
        let topic = &self.address.topic;
        let request = messages::produce_request(topic, batches);
        let response = link.produce(&request).await?;
        let codes = messages::read_produce(&response, topic).map_err(not_kafka)?;
        *kept = Some(link);
        Ok(codes)
    }

    /// Logs in to a broker that Kafka has named, and closes the connection.
    pub async fn reach(self, host: &HostPort) -> Result<(), String> {
        let why = match timeout(REACH_WITHIN, self.open(host)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(why)) => why,
            Err(_) => "that broker does not respond".to_owned(),
        };
        let host = self.dialer.quote(host.to_string().as_bytes());
        Err(format!(
            "Kafka names {host} in its advertised.listeners, but {why}"
        ))
    }

    /// Asks one broker for the metadata. If the old connection fails, it uses a new one.
    async fn ask(
        self,
        host: &HostPort,
        old: Option<Link>,
        may_create: bool,
    ) -> Result<(Link, Metadata), String> {
        if let Some(mut link) = old
            && let Ok(metadata) = self.ask_on(&mut link, may_create).await
        {
            return Ok((link, metadata));
        }
        let mut link = self.open(host).await?;
        let metadata = self.ask_on(&mut link, may_create).await?;
        Ok((link, metadata))
    }

    async fn ask_on(self, link: &mut Link, may_create: bool) -> Result<Metadata, String> {
        let topic = &self.address.topic;
        let request = messages::metadata_request(topic, may_create);
        let response = link.metadata(&request).await?;
        messages::read_metadata(&response, topic).map_err(not_kafka)
    }

    async fn open(self, host: &HostPort) -> Result<Link, String> {
        Link::open(self.dialer, host, self.address.sasl).await
    }
}
