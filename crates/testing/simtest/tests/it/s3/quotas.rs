//! Writers at three gateways fill a bucket up to its quota, while the leader is killed.
//!
//! After a refusal, a writer continues with a smaller size, until one byte is refused. Nothing is
//! deleted. So if the lists then add up to the quota, it was never exceeded, and the last byte that
//! fitted was accepted.

use api::ErrorCode;
use domain::usage::Quota;
use futures_util::future::join_all;
use objects::Objects;
use platform::sync::watch;
use simtest::requests::{BUCKET, bucket, put_bytes};

use super::failover::{Gateway, restart_leader, start_cluster};
use super::{element_text, leader_of};

const GATEWAYS: usize = 3;
const WRITERS: usize = 12;

/// The free quota in each round. It allows about four writes for each writer, and is no multiple of
/// their sizes.
const QUOTA_BYTES: usize = 8009;

#[test]
fn writers_fill_a_quota_to_the_byte_while_leaders_are_killed() {
    sim::cluster::on_one_thread(async {
        let cluster = start_cluster(GATEWAYS).await;
        let gateways = join_all((0..GATEWAYS).map(|nth| Gateway::start(&cluster, nth))).await;
        gateways[0]
            .send_request(&format!("PUT /{BUCKET}"), "")
            .await;
        let mut writers = Vec::new();
        for nth in 0..WRITERS {
            let objects = cluster.gateway(nth % GATEWAYS).unwrap();
            writers.push(Writer::new(nth, &gateways[nth % GATEWAYS], objects).await);
        }

        for limit in [QUOTA_BYTES, 2 * QUOTA_BYTES] {
            let quota = Quota {
                bytes: Some(limit as u64),
                objects: None,
            };
            leader_of(&cluster)
                .set_quota(&bucket(), quota)
                .await
                .unwrap();

            let (accepted, mut progress) = watch::channel(0);
            let writing = async {
                join_all(writers.iter_mut().map(|writer| writer.fill(&accepted))).await;
                assert_eq!(accepted.get(), QUOTA_BYTES);
            };
            tokio::join!(writing, async {
                progress
                    .wait_for(|bytes| *bytes >= QUOTA_BYTES / 2)
                    .await
                    .unwrap();
                restart_leader(&cluster).await;
            });

            for writer in &writers {
                assert_eq!(
                    writer.listed_bytes().await,
                    writer.accepted_bytes,
                    "{}",
                    writer.name
                );
            }
            let usage = leader_of(&cluster)
                .usage(&Default::default())
                .await
                .unwrap();
            assert_eq!(usage.buckets[0].bytes, limit as u64);
        }
    });
}

/// The way in which a writer adds bytes.
enum Api {
    S3,
    Native(Objects),
    /// Parts of the upload with this id.
    Parts(String),
}

struct Writer<'a> {
    /// The prefix of its keys.
    name: String,
    gateway: &'a Gateway,
    api: Api,
    first_size: usize,
    writes: usize,
    accepted_bytes: usize,
}

impl<'a> Writer<'a> {
    async fn new(nth: usize, gateway: &'a Gateway, objects: Objects) -> Self {
        let name = format!("writer-{nth:02}");
        let api = match nth % 4 {
            0 => Api::Native(objects),
            1 => {
                let begun = gateway
                    .send_request(&format!("POST /{BUCKET}/{name}?uploads"), "")
                    .await;
                Api::Parts(element_text(&begun, "UploadId").unwrap())
            }
            _ => Api::S3,
        };
        Self {
            name,
            gateway,
            api,
            first_size: 100 + 13 * nth,
            writes: 0,
            accepted_bytes: 0,
        }
    }

    /// Writes until one byte is refused. Adds what was accepted to the sum of this round.
    async fn fill(&mut self, accepted: &watch::Sender<usize>) {
        let mut size = self.first_size;
        loop {
            self.writes += 1;
            if self.write(&"x".repeat(size)).await {
                self.accepted_bytes += size;
                accepted.send_modify(|bytes| *bytes += size);
                assert!(accepted.get() <= QUOTA_BYTES, "the quota is exceeded");
            } else if size == 1 {
                return;
            } else {
                size = size.div_ceil(16);
            }
        }
    }

    /// Writes a new object or part. Returns `false` if the quota refuses it.
    async fn write(&self, body: &str) -> bool {
        let Self { name, writes, .. } = self;
        let key = format!("{name}/{writes}");
        let target = match &self.api {
            Api::S3 => key,
            Api::Parts(id) => format!("{name}?partNumber={writes}&uploadId={id}"),
            Api::Native(objects) => {
                let put = put_bytes(objects, key.as_bytes(), body.as_bytes()).await;
                return put
                    .inspect_err(|error| assert_eq!(error.code(), ErrorCode::QuotaExceeded))
                    .is_ok();
            }
        };
        match self
            .gateway
            .send(&format!("PUT /{BUCKET}/{target}"), body)
            .await
        {
            (200, _) => true,
            (403, text) if text.contains("quota") => false,
            other => panic!("{target}: {other:?}"),
        }
    }

    async fn listed_bytes(&self) -> usize {
        let head = match &self.api {
            Api::Parts(id) => format!("GET /{BUCKET}/{}?uploadId={id}", self.name),
            _ => format!("GET /{BUCKET}?prefix={}", self.name),
        };
        let list = self.gateway.send_request(&head, "").await;
        let sizes = list
            .split('<')
            .filter_map(|element| element.strip_prefix("Size>"));
        sizes.map(|size| size.parse::<usize>().unwrap()).sum()
    }
}
