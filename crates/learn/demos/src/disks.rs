//! The verbs (commands of a demo script) about chunk files and their placement on nodes.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use domain::id::hex;
use tokio::time::Instant;

use crate::cluster::{DemoError, ProcessId};
use crate::hrw;
use crate::sizes::describe_sizes;
use crate::stage::{ExpectedPlacement, Stage, parse_id};
use crate::words::Words;

/// Timeout for a condition to become true. Generous, so that a busy machine does not fail a demo.
pub const CONDITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Interval between checks of the condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Stage {
    /// `corrupt NODE CHUNK`: flips the byte in the middle of a chunk file. Its length stays the
    /// same. With `keep=N`, cuts the file to N bytes instead.
    pub(crate) fn corrupt(&mut self, words: &Words) -> Result<String, DemoError> {
        let node = words.word(1)?.parse()?;
        let chunk = parse_id(words.word(2)?)?;

        let mut bytes = self.cluster.read_chunk(node, chunk)?;
        if words.get("keep").is_some() {
            bytes.truncate(words.number("keep", 0)? as usize);
            self.cluster.write_chunk(node, chunk, &bytes)?;
            self.damaged.insert((node, chunk));
            return Ok(format!("{} bytes are left", bytes.len()));
        }

        let middle = bytes.len() / 2;
        let byte = bytes
            .get_mut(middle)
            .ok_or_else(|| DemoError::deviation("the chunk file is empty"))?;
        *byte ^= 0xff;

        self.cluster.write_chunk(node, chunk, &bytes)?;
        self.damaged.insert((node, chunk));
        Ok(format!("1 of {} bytes changed", bytes.len()))
    }

    /// `lose NODE CHUNK`: deletes a chunk file. `all` stands for all nodes, or for all chunks.
    pub(crate) fn lose(&mut self, words: &Words) -> Result<String, DemoError> {
        let nodes = match words.word(1)? {
            "all" => self.nodes(),
            node => vec![node.parse()?],
        };
        let chunk = match words.word(2)? {
            "all" => None,
            chunk => Some(parse_id(chunk)?),
        };

        let mut lost = 0;
        for node in nodes {
            for id in self.cluster.chunks(node)? {
                if chunk.is_some_and(|chunk| chunk != id) {
                    continue;
                }
                match self.cluster.remove_chunk(node, id) {
                    Ok(()) => lost += 1,
                    // The node has deleted it since the files were listed.
                    Err(DemoError::Io { error, .. }) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
                self.damaged.insert((node, id));
            }
        }
        self.note(format!("{lost} files"));
        if lost == 0 {
            return Err(DemoError::deviation("there is no such file"));
        }
        Ok("gone".into())
    }

    /// `files NODE` or `files all`: counts chunk files.
    pub(crate) fn files(&mut self, words: &Words) -> Result<u64, DemoError> {
        let nodes = match words.word(1)? {
            "all" => self.nodes(),
            node => vec![node.parse()?],
        };

        let mut files = 0;
        for node in nodes {
            files += self.cluster.chunks(node)?.len() as u64;
        }
        Ok(files)
    }

    /// `copies OBJECT`: counts the files of each chunk, and returns the lowest count.
    pub(crate) fn copies_of(&mut self, words: &Words) -> Result<u64, DemoError> {
        let found = self.chunks_on_disks()?;
        let stored = self.object(words.word(1)?)?;

        let mut fewest = u64::MAX;
        for chunk in &stored.chunks {
            let copies = found
                .get(&parse_id(&chunk.chunk_id)?)
                .map_or(0, BTreeSet::len);
            fewest = fewest.min(copies as u64);
        }
        Ok(fewest)
    }

    /// `confirmed OBJECT`: for each chunk, counts the copies that were durable when the put was
    /// acknowledged, and returns the lowest count.
    pub(crate) fn confirmed(&self, words: &Words) -> Result<u64, DemoError> {
        let stored = self.object(words.word(1)?)?;
        Ok(stored
            .chunks
            .iter()
            .map(|chunk| chunk.replicas.len() as u64)
            .min()
            .unwrap_or(0))
    }

    /// `shared A B` and `own A B`: returns how many chunks of B are also in A, and how many are
    /// not.
    pub(crate) fn in_both(&self, words: &Words) -> Result<(u64, u64), DemoError> {
        let ids = |object: &str| -> Result<BTreeSet<String>, DemoError> {
            Ok(self
                .object(object)?
                .chunks
                .iter()
                .map(|chunk| chunk.chunk_id.clone())
                .collect())
        };

        let a = ids(words.word(1)?)?;
        let b = ids(words.word(2)?)?;

        Ok((
            b.intersection(&a).count() as u64,
            b.difference(&a).count() as u64,
        ))
    }

    /// `domains PREFIX`: for each chunk of the objects whose names start with PREFIX, counts the
    /// failure domains that had a copy when the put was acknowledged, and returns the lowest count.
    pub(crate) fn domains(&mut self, words: &Words) -> Result<u64, DemoError> {
        let prefix = words.word(1)?;
        let of_prefix = self
            .objects
            .iter()
            .filter(|(name, _)| name.starts_with(prefix));
        let replicas: Vec<_> = of_prefix
            .flat_map(|(_, stored)| &stored.chunks)
            .map(|chunk| chunk.replicas.clone())
            .collect();

        let mut fewest = u64::MAX;
        for addresses in replicas {
            let mut domains = BTreeSet::new();
            for address in addresses {
                let who = self.process_at(&address)?;
                let known = self.registry.iter().find(|node| node.who == who);
                domains.insert(known.map_or(String::new(), |node| node.domain.clone()));
            }
            fewest = fewest.min(domains.len() as u64);
        }

        Ok(fewest)
    }

    /// `chunk-sizes OBJECT`: lists the chunk sizes in order, such as `4 x 65536, 1 x 1`.
    pub(crate) fn chunk_sizes(&self, words: &Words) -> Result<String, DemoError> {
        Ok(describe_sizes(&self.object(words.word(1)?)?.chunks))
    }

    /// `chunk-names OBJECT`: counts the chunks that are named by the SHA-256 of their part of the
    /// content.
    pub(crate) fn chunk_names(&self, words: &Words) -> Result<String, DemoError> {
        let stored = self.object(words.word(1)?)?;
        let mut at = 0;
        let mut right = 0;
        for chunk in &stored.chunks {
            // Encrypted chunks are longer than the content.
            let end = stored.content.size().min(at + u64::from(chunk.size));
            right += usize::from(hex(&stored.content.sha256(at..end)) == chunk.chunk_id);
            at = end;
        }

        Ok(format!(
            "{right} of {} are the SHA-256 of their slice",
            stored.chunks.len()
        ))
    }

    /// `chunk OBJECT NUMBER`: returns the id of a chunk. Numbers start at 1.
    pub(crate) fn chunk(&self, words: &Words) -> Result<String, DemoError> {
        let number = crate::words::amount(words.word(2)?)? as usize;
        let chunk = self
            .object(words.word(1)?)?
            .chunks
            .get(number.wrapping_sub(1));
        let chunk =
            chunk.ok_or_else(|| DemoError::usage(format!("the object has no chunk {number}")))?;
        Ok(chunk.chunk_id.clone())
    }

    /// `holder OBJECT NUMBER`: returns a node that stores the first chunk of the object, counted
    /// from 1 in the order of the gateway's response.
    pub(crate) fn holder(&mut self, words: &Words) -> Result<String, DemoError> {
        let number = crate::words::amount(words.word(2)?)? as usize;
        let chunk = self.object(words.word(1)?)?.chunks.first();
        let address = chunk
            .and_then(|chunk| chunk.replicas.get(number.wrapping_sub(1)))
            .cloned();
        let address = address
            .ok_or_else(|| DemoError::usage(format!("chunk 1 has no copy number {number}")))?;
        self.process_at(&address).map(|who| who.to_string())
    }

    /// `distinct-chunks`: counts the different chunks on all disks.
    pub(crate) fn distinct_chunks(&mut self) -> Result<u64, DemoError> {
        Ok(self.chunks_on_disks()?.len() as u64)
    }

    /// `placed PREFIX`: counts the copies that are on the nodes that the placement formula names,
    /// for the objects whose names start with PREFIX.
    ///
    /// The last copy may arrive after the acknowledgement, so this waits up to a minute until all
    /// are there. Extra copies, which the gateway writes elsewhere if a node is slow, are not
    /// counted. The `placement` check at the end of the demo verifies that the metadata lists them.
    pub(crate) async fn placed(&mut self, words: &Words) -> Result<String, DemoError> {
        let wanted = self.wanted(words.word(1)?)?;
        let all: usize = wanted.values().map(|place| place.must.len()).sum();
        let deadline = Instant::now() + CONDITION_TIMEOUT;

        loop {
            let found = self.chunks_on_disks()?;
            let there = |(id, place): (_, &ExpectedPlacement)| {
                found
                    .get(id)
                    .map_or(0, |on| place.must.intersection(on).count())
            };
            let right: usize = wanted.iter().map(there).sum();
            if right == all || Instant::now() > deadline {
                return Ok(format!(
                    "{right} of {all} copies are where the formula puts them"
                ));
            }
            // waits: for late copies, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// `share NODE PREFIX`: checks whether a node stores its fair share of the chunks, within five
    /// standard deviations. That share is the number of copies divided by the number of nodes.
    pub(crate) fn share(&mut self, words: &Words) -> Result<String, DemoError> {
        let node: ProcessId = words.word(1)?.parse()?;
        let wanted = self.wanted(words.word(2)?)?;
        let found = self.chunks_on_disks()?;
        let held = wanted
            .keys()
            .filter(|id| found.get(id).is_some_and(|nodes| nodes.contains(&node)))
            .count();
        let copies = self.copies()? as f64;
        let nodes = self.registry.len() as f64;
        let (low, high) = interval(wanted.len() as f64, copies / nodes);
        self.note(format!(
            "{node} holds {held} of {} chunks; expected {low:.0} to {high:.0}",
            wanted.len()
        ));

        let fair = (low..=high).contains(&(held as f64));
        Ok(format!(
            "{}, {} chunks",
            if fair {
                "a fair share"
            } else {
                "NOT a fair share"
            },
            wanted.len()
        ))
    }

    /// `simulate from=N to=M keys=K`: computes how many keys move when the number of nodes changes.
    pub(crate) fn simulate(&self, words: &Words) -> Result<String, DemoError> {
        let number =
            |name: &str, default| words.number(name, default).map(|number| number as usize);
        let from = number("from", 3)?;
        let to = number("to", 4)?;
        let keys = number("keys", 10_000)?;

        let shift = hrw::simulate(from, to, keys, number("copies", 3)?);
        let where_they_move = if to > from {
            "now on a new node"
        } else {
            "were on a removed node"
        };

        Ok(format!(
            "{} of {keys} keys move, {} of them {where_they_move}",
            shift.moved, shift.concerned
        ))
    }
}

/// Returns the expected range for the number of successes in `trials` with probability `p`: five
/// standard deviations around the mean. One run in 1.7 million is outside of it by chance.
///
/// Placement depends on ports that differ in each run, so the number is random. With a range of
/// 99.9 %, one run in a thousand would fail by chance. A node that stores nothing or everything is
/// far outside of both ranges.
fn interval(trials: f64, p: f64) -> (f64, f64) {
    let mean = trials * p;
    let deviation = (trials * p * (1.0 - p)).sqrt();
    (
        (mean - 5.0 * deviation).max(0.0),
        (mean + 5.0 * deviation).min(trials),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_covers_five_deviations() {
        let (low, high) = interval(200.0, 0.75);
        assert_eq!((low.round(), high.round()), (119.0, 181.0));
        assert_eq!(
            interval(10.0, 1.0),
            (10.0, 10.0),
            "with three copies on three nodes, every node has all chunks"
        );
    }
}
