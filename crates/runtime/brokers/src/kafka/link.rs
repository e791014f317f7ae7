//! A connection to one Kafka broker, with one request at a time.

use std::time::Duration;

use api::broker::{HostPort, Login, Sasl};
use bootstrap::SystemEntropy;
use bytes::Bytes;
use client::Stream;
use futures_util::FutureExt;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use platform::Entropy;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, sleep_until};

use super::messages::Code;
use super::protocol::{self, Malformed, Request, negotiate, not_kafka};
use super::scram::{Hash, Scram};
use crate::dial::{Dialer, lost};

/// Maximum size of a response. The metadata of 100,000 partitions with three replicas fits.
const MAX_RESPONSE_BYTES: u32 = 8 << 20;

/// Maximum pause for a quota. By default, Kafka closes a connection that is idle for this long.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(600);

/// A connection that has logged in. Drop it after an error, or after a cancelled call.
pub(super) struct Link {
    connection: Connection,
    metadata_version: i16,
    produce_version: i16,
    /// A broker enforces a quota by reading nothing from the connection until this time.
    paused_until: Instant,
}

impl Link {
    /// Connects, negotiates the versions, and logs in if the target has a login.
    pub async fn open(
        dialer: &Dialer,
        host: &HostPort,
        sasl: Option<Sasl>,
    ) -> Result<Self, String> {
        let mut connection = Connection {
            stream: BufReader::new(dialer.dial(host).await?),
            correlation: 0,
            advice: "; it may expect TLS on this port",
        };
        let request = ApiVersionsRequest::default();
        let version = ApiVersionsRequest::USABLE.max;
        let offer = connection.call(&request, version).await?;
        if Code(offer.error_code) != Code::NONE {
            return Err(Code(offer.error_code).describe());
        }
        let metadata_version = negotiate::<MetadataRequest>(&offer)?;
        let produce_version = negotiate::<ProduceRequest>(&offer)?;

        if let Some(login) = &dialer.broker.login {
            let sasl = sasl.unwrap_or(Sasl::Plain);
            connection.log_in(dialer, &offer, sasl, login).await?;
        } else {
            connection.advice = "; it may expect a login on this port";
        }
        Ok(Self {
            connection,
            metadata_version,
            produce_version,
            paused_until: Instant::now(),
        })
    }

    /// Sends the request at once, so the link must not be in a pause.
    pub async fn metadata(
        &mut self,
        request: &MetadataRequest,
    ) -> Result<MetadataResponse, String> {
        let response = self.connection.call(request, self.metadata_version).await?;
        self.pause(response.throttle_time_ms);
        Ok(response)
    }

    /// Waits for the end of a pause, and then sends the request.
    pub async fn produce(&mut self, request: &ProduceRequest) -> Result<ProduceResponse, String> {
        if let Some(end) = self.pause_end() {
            sleep_until(end).await;
        }
        let response = self.connection.call(request, self.produce_version).await?;
        self.pause(response.throttle_time_ms);
        Ok(response)
    }

    /// Returns when the broker reads the next request, if a quota keeps it from doing so now.
    pub fn pause_end(&mut self) -> Option<Instant> {
        if self.paused_until <= Instant::now() {
            return None;
        }
        // A broker sends nothing unasked, so the connection has ended if a read completes.
        let is_open = self.connection.stream.fill_buf().now_or_never().is_none();
        is_open.then_some(self.paused_until)
    }

    fn pause(&mut self, throttle_ms: i32) {
        let pause = Duration::from_millis(u64::try_from(throttle_ms).unwrap_or(0));
        self.paused_until = Instant::now() + pause.min(MAX_PAUSE);
    }
}

struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    /// The id of the last request.
    correlation: i32,
    /// The likely cause if the broker closes the connection at the next request. Kafka gives no
    /// reason when it gets a request that it does not expect.
    advice: &'static str,
}

impl Connection {
    async fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, String> {
        self.correlation = self.correlation.wrapping_add(1);
        let request = protocol::encode(request, version, self.correlation)?;
        let advice = std::mem::take(&mut self.advice);
        let exchanged = self.exchange(&request).await;
        let frame = exchanged.map_err(|error| lost(&error) + advice)?;
        let frame = frame.map_err(not_kafka)?;
        protocol::decode::<R>(frame, version, self.correlation).map_err(not_kafka)
    }

    async fn exchange(&mut self, request: &[u8]) -> std::io::Result<Result<Bytes, Malformed>> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await?;
        if length > MAX_RESPONSE_BYTES {
            return Ok(Err(Malformed));
        }
        let mut response = vec![0; length as usize];
        self.stream.read_exact(&mut response).await?;
        Ok(Ok(Bytes::from(response)))
    }

    async fn log_in(
        &mut self,
        dialer: &Dialer,
        offer: &ApiVersionsResponse,
        sasl: Sasl,
        login: &Login,
    ) -> Result<(), String> {
        let handshake_version = negotiate::<SaslHandshakeRequest>(offer)?;
        let version = negotiate::<SaslAuthenticateRequest>(offer)?;
        let mechanism = StrBytes::from_string(sasl.mechanism().to_owned());
        let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
        let response = self.call(&request, handshake_version).await?;
        let code = Code(response.error_code);
        if code != Code::NONE && response.mechanisms.is_empty() {
            return Err(code.describe());
        } else if code != Code::NONE {
            let offered = Vec::from_iter(response.mechanisms.iter().map(StrBytes::as_str));
            let offered = dialer.quote(offered.join(", ").as_bytes());
            return Err(format!("{}; it offers {offered}", code.describe()));
        }

        let hash = match sasl {
            Sasl::ScramSha256 => Hash::Sha256,
            Sasl::ScramSha512 => Hash::Sha512,
            Sasl::Plain => {
                let plain = format!("\0{}\0{}", login.user, login.password);
                return self.authenticate(dialer, version, &plain).await.map(drop);
            }
        };
        let nonce = format!("{:032x}", SystemEntropy.u128());
        let scram = Scram { hash, login, nonce };
        let first = scram.first_message();
        let challenge = self.authenticate(dialer, version, &first).await?;
        let proof = platform::workers::blocking(|| scram.prove(&challenge))?;
        let outcome = self.authenticate(dialer, version, &proof.message).await?;
        proof.verify(&outcome)
    }

    /// Sends one message of a SASL mechanism, and returns the broker's next one.
    async fn authenticate(
        &mut self,
        dialer: &Dialer,
        version: i16,
        message: &str,
    ) -> Result<Bytes, String> {
        let message = Bytes::copy_from_slice(message.as_bytes());
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message);
        let response = self.call(&request, version).await?;
        let code = Code(response.error_code);
        if code != Code::NONE {
            let reason = response.error_message.unwrap_or_default();
            let reason = dialer.quote(reason.as_bytes());
            return Err(format!("{}: {reason}", code.describe()));
        }
        Ok(response.auth_bytes)
    }
}
