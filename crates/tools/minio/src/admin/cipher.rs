//! The encryption that MinIO's admin API uses for request and response bodies with secrets. The
//! password is the caller's secret key.
//!
//! ```text
//! salt (32 bytes)  cipher (1)  nonce (8)  pieces of 16 KiB, each followed by its tag
//! ```
//!
//! The key is Argon2id of the password and the salt. Pieces are numbered from 1, and each is
//! encrypted with the header's nonce followed by its number. The associated data of a piece says
//! whether it is the last one, so a truncated body is detected.

use std::sync::Arc;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use bootstrap::SystemEntropy;
use platform::Entropy;
use tokio::sync::Semaphore;

use crate::error::{Refusal, Result};

const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = SALT_BYTES + 1 + 8;
const PIECE_BYTES: usize = 16 << 10;
const TAG_BYTES: usize = 16;

/// Maximum number of bodies that wait for their key derivation.
const MAX_WAITING: usize = 64;

/// Encrypts and decrypts bodies. It derives only one key at a time, because each run of Argon2id
/// takes 64 MiB of memory.
pub(crate) struct Cipher {
    places: Semaphore,
    turn: Arc<Semaphore>,
}

impl Default for Cipher {
    fn default() -> Self {
        Self {
            places: Semaphore::new(MAX_WAITING),
            turn: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Cipher {
    pub async fn encrypt(&self, password: &[u8], plain: &[u8]) -> Result<Vec<u8>> {
        let mut header = [0; HEADER_BYTES];
        SystemEntropy.fill(&mut header);
        header[SALT_BYTES] = 0;
        let stream = self.stream(password, &header).await?;
        Ok([&header[..], &stream.seal(plain)].concat())
    }

    pub async fn decrypt(&self, password: &[u8], body: &[u8]) -> Result<Vec<u8>> {
        let wrong = || Refusal::invalid("The body is not encrypted with the caller's secret key.");
        let (header, pieces) = body.split_first_chunk().ok_or_else(wrong)?;
        self.stream(password, header)
            .await?
            .open(pieces)
            .ok_or_else(wrong)
    }

    async fn stream(&self, password: &[u8], header: &[u8; HEADER_BYTES]) -> Result<Stream> {
        let algorithm = match header[SALT_BYTES] {
            0 => &aead::AES_256_GCM,
            1 => &aead::CHACHA20_POLY1305,
            other => {
                return Err(Refusal::invalid(format!(
                    "The body has the cipher {other}; expected a client that is not built for FIPS."
                )));
            }
        };
        let busy = || Refusal::unavailable("Too many admin calls are waiting. Try again.");
        let _place = self.places.try_acquire().map_err(|_| busy())?;
        let turn = self.turn.clone().acquire_owned().await;

        let (password, header) = (password.to_vec(), *header);
        let derive = move || {
            // Move the permit into the thread, so that it is held until the derivation ends, even
            // if the client hangs up.
            let _turn = turn;
            let cost = Params::new(64 << 10, 1, 4, Some(32)).ok()?;
            let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, cost);
            let mut key = [0; 32];
            argon
                .hash_password_into(&password, &header[..SALT_BYTES], &mut key)
                .ok()?;
            Some(Stream {
                key: LessSafeKey::new(UnboundKey::new(algorithm, &key).ok()?),
                nonce: *header.last_chunk()?,
            })
        };
        let derived = tokio::task::spawn_blocking(derive).await;
        derived.ok().flatten().ok_or_else(busy)
    }
}

struct Stream {
    key: LessSafeKey,
    nonce: [u8; 8],
}

impl Stream {
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let count = plain.len().div_ceil(PIECE_BYTES).max(1);
        let piece = |number: usize| {
            let rest = &plain[(number - 1) * PIECE_BYTES..];
            let data = self.associated_data(number == count);
            self.seal_piece(number, &data, &rest[..rest.len().min(PIECE_BYTES)])
        };
        (1..=count).flat_map(piece).collect()
    }

    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let pieces = sealed.chunks(PIECE_BYTES + TAG_BYTES);
        let count = pieces.len();
        let mut plain = Vec::new();
        for (piece, number) in pieces.zip(1..) {
            let data = Aad::from(self.associated_data(number == count));
            let mut piece = piece.to_vec();
            plain.extend_from_slice(
                self.key
                    .open_in_place(self.nonce(number), data, &mut piece)
                    .ok()?,
            );
        }
        (count > 0).then_some(plain)
    }

    fn associated_data(&self, is_last: bool) -> Vec<u8> {
        let flag = if is_last { 0x80 } else { 0 };
        [vec![flag], self.seal_piece(0, &[], &[])].concat()
    }

    fn seal_piece(&self, number: usize, data: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut piece = plain.to_vec();
        let sealed =
            self.key
                .seal_in_place_append_tag(self.nonce(number), Aad::from(data), &mut piece);
        sealed.expect("a piece is far below the limit of the cipher");
        piece
    }

    fn nonce(&self, number: usize) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.nonce);
        nonce[8..].copy_from_slice(&(number as u32).to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_bodies_are_opened() {
        let stream = Stream {
            key: LessSafeKey::new(UnboundKey::new(&aead::CHACHA20_POLY1305, &[7; 32]).unwrap()),
            nonce: [1; 8],
        };
        for length in [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES] {
            let plain = vec![b'x'; length];
            let sealed = stream.seal(&plain);
            assert_eq!(stream.open(&sealed), Some(plain));
            let without_last =
                (sealed.len() - 1) / (PIECE_BYTES + TAG_BYTES) * (PIECE_BYTES + TAG_BYTES);
            assert_eq!(stream.open(&sealed[..without_last]), None, "{length}");
        }
    }
}
