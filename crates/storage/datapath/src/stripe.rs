//! Creates stripes: splits bytes into data shards and computes parity, ids and checksums.
//!
//! One buffer contains the whole stripe, so the received bytes are not copied: the data shards come
//! first, zeros fill the last of them, and parity follows. Hashing and encoding take some
//! milliseconds, so they run with [`compute`].

use std::sync::Arc;

use bytes::Bytes;
use domain::record::ChunkRef;
use domain::stripe::StripeRef;
use domain::{ChunkId, Crc32c, Scheme, StripeId};
use erasure::{Codec, Rebuild};
use platform::pages::Gathered;
use platform::sync::Mutex;

use crate::compute;

/// Number of bytes of each shard that are encoded at once. K + M such ranges fit into the L2 cache.
const STRETCH: usize = 32 << 10;

/// Maximum number of encoders in the cache.
const CODECS: usize = 16;

/// The encoders that were used last. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Codecs(Arc<Mutex<Recent>>);

/// Cached encoders, with the most recently used first.
type Recent = Vec<(Scheme, Arc<Codec>)>;

impl Codecs {
    /// Returns the encoder for `scheme`.
    pub fn get(&self, scheme: Scheme) -> Result<Arc<Codec>, erasure::Error> {
        let mut kept = self.0.lock();
        if let Some(at) = kept.iter().position(|(known, _)| *known == scheme) {
            kept[..=at].rotate_right(1);
            return Ok(kept[0].1.clone());
        }
        let codec = Arc::new(Codec::new(scheme.data(), scheme.parity())?);
        kept.truncate(CODECS - 1);
        kept.insert(0, (scheme, codec.clone()));
        Ok(codec)
    }
}

/// An encoded stripe.
pub struct Stripe {
    /// The id of the stripe, and the number of payload bytes in it.
    pub stripe: StripeRef,
    /// The numbers of data shards (K) and parity shards (M).
    pub scheme: Scheme,
    /// Length of each shard in bytes.
    pub shard_bytes: u32,
    /// The object data in the stripe, without padding and parity. It shares its memory with the
    /// data shards.
    pub payload: Bytes,
    pub(crate) shards: Vec<Shard>,
}

/// A shard with its bytes.
pub(crate) struct Shard {
    pub id: ChunkId,
    pub crc: Crc32c,
    pub bytes: Bytes,
}

/// Creates a stripe from `payload`, which has 1 to K × `shard_bytes` bytes. Its buffer should have
/// room for K + M shards.
pub(crate) async fn cut(
    codec: Arc<Codec>,
    scheme: Scheme,
    payload: Gathered,
    shard_bytes: u32,
) -> Result<Stripe, erasure::Error> {
    let (length, shard) = (payload.len(), shard_bytes as usize);
    let whole = compute::run(length, move || with_parity(&codec, scheme, payload, shard)).await?;
    let starts = (0..whole.len()).step_by(shard);
    let shards: Vec<_> = starts.map(|from| whole.slice(from..from + shard)).collect();
    let described = compute::describe_each(&shards)
        .await
        .into_iter()
        .zip(shards);
    let shards: Vec<_> = described
        .map(|(ChunkRef { id, crc, .. }, bytes)| Shard { id, crc, bytes })
        .collect();

    let id = StripeId::of(scheme, shards.iter().map(|shard| &shard.id));
    Ok(Stripe {
        stripe: StripeRef {
            id,
            length: length as u32,
        },
        scheme,
        shard_bytes,
        payload: whole.slice(..length),
        shards,
    })
}

/// Returns the K + M shards of `payload` in one buffer. Each has `shard` bytes.
fn with_parity(
    codec: &Codec,
    scheme: Scheme,
    mut payload: Gathered,
    shard: usize,
) -> Result<Bytes, erasure::Error> {
    payload.pad(scheme.data() * shard);
    // The encoder overwrites every byte of the parity.
    payload.extend_for_overwrite(scheme.shards() * shard);
    let (data, parity) = payload.as_mut().split_at_mut(scheme.data() * shard);
    let data: Vec<&[u8]> = data.chunks_exact(shard).collect();
    let mut parity: Vec<&mut [u8]> = parity.chunks_exact_mut(shard).collect();
    for from in (0..shard).step_by(STRETCH) {
        let within = from..(from + STRETCH).min(shard);
        let data: Vec<_> = data.iter().map(|shard| &shard[within.clone()]).collect();
        let mut parity: Vec<_> = parity
            .iter_mut()
            .map(|shard| &mut shard[within.clone()])
            .collect();
        codec.encode(&data, &mut parity)?;
    }
    Ok(payload.finish())
}

/// Computes the shards that `rebuild` was prepared for. All sources have the same length.
pub(crate) fn rebuild(rebuild: &Rebuild, sources: &[Bytes]) -> Result<Vec<Bytes>, erasure::Error> {
    let length = sources.first().map_or(0, Bytes::len);
    // The decoder overwrites every byte.
    let empty = |_| {
        let mut shard = Gathered::new(length);
        shard.extend_for_overwrite(length);
        shard
    };
    let mut made: Vec<Gathered> = rebuild.wanted().iter().map(empty).collect();
    for from in (0..length).step_by(STRETCH) {
        let within = from..(from + STRETCH).min(length);
        let sources: Vec<_> = sources.iter().map(|shard| &shard[within.clone()]).collect();
        let mut outputs: Vec<_> = made
            .iter_mut()
            .map(|shard| &mut shard.as_mut()[within.clone()])
            .collect();
        rebuild.run(&sources, &mut outputs)?;
    }

    Ok(made.into_iter().map(Gathered::finish).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the parity against the test vector of the storage format: 4+2 with shards of 16
    /// bytes, repeated to 64 bytes.
    #[tokio::test]
    async fn a_stripe_has_the_parity_of_the_format() {
        let scheme: Scheme = "4+2".parse().unwrap();
        let codec = Codecs::default().get(scheme).unwrap();
        let byte = |i: usize, j: usize| ((131 * i + 17 * j + 1) % 256) as u8;
        let data: Vec<u8> = (0..4)
            .flat_map(|i| (0..64).map(move |j| byte(i, j % 16)))
            .collect();
        let gathered = |data: &[u8]| Gathered::Heap(data.into());
        let stripe = cut(codec.clone(), scheme, gathered(&data), 64)
            .await
            .unwrap();
        let hex = |bytes: &[u8]| domain::id::hex(&bytes[..16]);
        assert_eq!(
            hex(&stripe.shards[4].bytes),
            "e932432cdd961aac3c1aab99e8c47288"
        );
        assert_eq!(
            hex(&stripe.shards[5].bytes),
            "5cadc6b76031f71de9852e0225f38f23"
        );
        assert_eq!((stripe.stripe.length, stripe.shards.len()), (256, 6));

        let short = cut(codec.clone(), scheme, gathered(&data[..200]), 64)
            .await
            .unwrap();
        assert_eq!(
            (short.stripe.length, &short.shards[3].bytes[8..]),
            (200, &[0u8; 56][..]),
            "zeros follow"
        );
        assert!(
            short
                .shards
                .iter()
                .all(|shard| shard.id.names(&shard.bytes) && shard.crc == Crc32c::of(&shard.bytes))
        );
    }

    #[tokio::test]
    async fn a_reused_buffer_leaves_no_old_byte_in_a_stripe() {
        const SHARD: usize = 64 << 10;
        let scheme: Scheme = "4+2".parse().unwrap();
        let codec = Codecs::default().get(scheme).unwrap();
        let data: Vec<u8> = (0..3 * SHARD + 5).map(|at| (at % 251) as u8).collect();
        let fresh = cut(
            codec.clone(),
            scheme,
            Gathered::Heap(data[..].into()),
            SHARD as u32,
        )
        .await
        .unwrap();

        let mut used = Gathered::new(6 * SHARD);
        used.push(&vec![0xff; 6 * SHARD]);
        drop(used);
        let mut reused = Gathered::new(6 * SHARD);
        reused.push(&data);
        let reused = cut(codec.clone(), scheme, reused, SHARD as u32)
            .await
            .unwrap();
        assert_eq!(reused.stripe.id, fresh.stripe.id);
    }

    #[test]
    fn cache_of_codes_is_bounded() {
        let codecs = Codecs::default();
        for k in 1..=40 {
            codecs.get(Scheme::new(k, 1).unwrap()).unwrap();
        }
        let kept = codecs.get(Scheme::new(40, 1).unwrap()).unwrap();
        assert!(Arc::ptr_eq(
            &kept,
            &codecs.get(Scheme::new(40, 1).unwrap()).unwrap()
        ));
        assert_eq!(codecs.0.lock().len(), CODECS);
    }
}
