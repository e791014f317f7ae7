//! A connection to one Kafka broker, with one request at a time.

use api::broker::{HostPort, Login, Sasl};
use bootstrap::SystemEntropy;
use client::Stream;
use platform::Entropy;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

use super::messages::{self, Api, Code, SASL_AUTHENTICATE, SASL_HANDSHAKE};
use super::scram::{Hash, Scram};
use crate::dial::{Dialer, lost};
use crate::wire::{Builder, Fields, Malformed};

/// Maximum size of a response. The metadata of 100,000 partitions with three replicas fits.
const MAX_RESPONSE_BYTES: u32 = 8 << 20;

/// A connection that has logged in. Drop it after an error, or after a cancelled call.
pub(super) struct Link {
    stream: BufReader<Box<dyn Stream>>,
    /// The id of the last request.
    correlation: u32,
}

impl Link {
    pub async fn open(
        dialer: &Dialer,
        host: &HostPort,
        sasl: Option<Sasl>,
    ) -> Result<Self, String> {
        let mut link = Self {
            stream: BufReader::new(dialer.dial(host).await?),
            correlation: 0,
        };
        if let Some(login) = &dialer.broker.login {
            let sasl = sasl.unwrap_or(Sasl::Plain);
            link.log_in(dialer, sasl, login).await?;
        }
        Ok(link)
    }

    /// Sends a request, and returns the body of its response.
    pub async fn call(&mut self, api: Api, body: &[u8]) -> Result<Vec<u8>, String> {
        self.correlation = self.correlation.wrapping_add(1);
        let request = messages::request(api, self.correlation, body);
        let exchanged = self.exchange(&request).await.map_err(|error| {
            // Kafka gives no reason when it gets a request that it does not expect.
            let advice = if self.correlation == 1 {
                "; it may expect TLS or a login on this port"
            } else {
                ""
            };
            lost(&error) + advice
        });
        exchanged?.map_err(not_kafka)
    }

    async fn exchange(&mut self, request: &[u8]) -> std::io::Result<Result<Vec<u8>, Malformed>> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await?;
        let is_plausible = (4..=MAX_RESPONSE_BYTES).contains(&length);
        if !is_plausible || self.stream.read_u32().await? != self.correlation {
            return Ok(Err(Malformed));
        }
        let mut response = vec![0; length as usize - 4];
        self.stream.read_exact(&mut response).await?;
        Ok(Ok(response))
    }

    async fn log_in(&mut self, dialer: &Dialer, sasl: Sasl, login: &Login) -> Result<(), String> {
        let request = Builder::default().string(sasl.mechanism()).0;
        let response = self.call(SASL_HANDSHAKE, &request).await?;
        let (code, offered) = parse_handshake(&response).map_err(not_kafka)?;
        if code != Code::NONE && offered.is_empty() {
            return Err(code.describe());
        } else if code != Code::NONE {
            let offered = dialer.quote(&offered);
            return Err(format!("{}; it offers {offered}", code.describe()));
        }

        let hash = match sasl {
            Sasl::ScramSha256 => Hash::Sha256,
            Sasl::ScramSha512 => Hash::Sha512,
            Sasl::Plain => {
                let plain = format!("\0{}\0{}", login.user, login.password);
                return self.authenticate(dialer, &plain).await.map(drop);
            }
        };
        let nonce = format!("{:032x}", SystemEntropy.u128());
        let scram = Scram { hash, login, nonce };
        let challenge = self.authenticate(dialer, &scram.first_message()).await?;
        let proof = platform::workers::blocking(|| scram.prove(&challenge))?;
        proof.verify(&self.authenticate(dialer, &proof.message).await?)
    }

    /// Sends one message of a SASL mechanism, and returns the broker's next one.
    async fn authenticate(&mut self, dialer: &Dialer, message: &str) -> Result<Vec<u8>, String> {
        let request = Builder::default().long(message.as_bytes()).0;
        let response = self.call(SASL_AUTHENTICATE, &request).await?;
        let mut fields = Fields(&response);
        let code = Code(fields.u16().map_err(not_kafka)?);
        let reason = fields.string().map_err(not_kafka)?;
        if code != Code::NONE {
            return Err(format!("{}: {}", code.describe(), dialer.quote(reason)));
        }
        Ok(fields.long().map_err(not_kafka)?.to_vec())
    }
}

pub(super) fn not_kafka(_: Malformed) -> String {
    "the response is not in Kafka's protocol; check the port, and whether it expects TLS".to_owned()
}

/// Returns the error, and the broker's mechanisms with commas between them.
fn parse_handshake(response: &[u8]) -> Result<(Code, Vec<u8>), Malformed> {
    let mut fields = Fields(response);
    let code = Code(fields.u16()?);
    let mut offered = Vec::new();
    for _ in 0..fields.u32()? {
        if !offered.is_empty() {
            offered.extend(b", ");
        }
        offered.extend(fields.string()?);
    }
    Ok((code, offered))
}
