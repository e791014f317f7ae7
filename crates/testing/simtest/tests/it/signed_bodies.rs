//! The hash of a signed body may name a chunk only if the chunk has exactly these bytes.

use client::s3::S3Path;
use domain::policy::Redundancy;
use http::{HeaderMap, Method};
use objects::GetRequest;
use sim::cluster::{Cluster, on_one_thread};
use sim::configs::SERVER_BUCKET;
use sim::options::Options;
use simtest::server_client::ServerClient;

use crate::fallback::{name, objects, read};
use crate::support::{content, stripes};

const CHUNK: usize = 8 << 10;

#[test]
fn each_chunk_of_a_signed_body_is_named_by_its_own_bytes() {
    for keep in [Redundancy::AsConfigured, stripes("2+1")] {
        on_one_thread(async {
            let mut options = Options::servers(1, 3);
            options.objects.keep = keep;
            options.objects.chunk_bytes = CHUNK as u32;
            let cluster = Cluster::start(options).await.unwrap();
            let client = ServerClient::new(&cluster, 0);
            client.until_serving().await.unwrap();
            let client = client.s3().clone().signing_headers();

            let mut encrypted = HeaderMap::new();
            encrypted.insert("x-amz-server-side-encryption", "AES256".parse().unwrap());
            for length in [1, CHUNK, CHUNK + 1, 2 * CHUNK] {
                for mut headers in [HeaderMap::new(), encrypted.clone()] {
                    let target = S3Path {
                        bucket: SERVER_BUCKET,
                        key: b"k",
                        query: &[],
                    };
                    let body = content(length as u64, length);
                    let hash = domain::ChunkId::of(&body).to_hex();
                    headers.insert("x-amz-content-sha256", hash.parse().unwrap());
                    let put = client.send_request(Method::PUT, target, headers, body);
                    put.await.unwrap();
                    verify(&cluster, length as u64).await;
                }
            }
        })
    }
}

/// Reads the object with a quorum, which compares each chunk with its id.
async fn verify(cluster: &Cluster, length: u64) {
    let request = GetRequest {
        name: name("k"),
        read_quorum: 2,
    };
    let reader = objects(cluster).open(request).await.unwrap();
    assert!(read(&reader).await == content(length, length as usize));
}
