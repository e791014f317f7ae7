//! The state of a running demo: the cluster, and a record of everything that the script did.
//!
//! For each object, it records what the gateway returned (which chunks, on which nodes) and where
//! [`crate::hrw`] places these chunks. The general checks at the end of the demo compare the
//! cluster with this record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_api::endpoints::STATUS;
use client::Download;
use client::native::{PutChunk, PutResponse, PutStripe};
use domain::ChunkId;
use domain::id::hex;
use domain::registry::NodeState;
use platform::Clock;

use crate::cluster::{Cluster, Condition, DemoError, GatewaySettings, ProcessId};
use crate::content::Content;
use crate::hrw;
use crate::load::Load;
use crate::servers::Servers;
use crate::words::Variables;

/// Default for the number of copies of a chunk.
const DEFAULT_COPIES: u64 = 3;

/// Default for the size of a chunk.
const DEFAULT_CHUNK_BYTES: u64 = 4 << 20;

/// An acknowledged object.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Its content.
    pub content: Content,
    /// SHA-256 of the content.
    pub sha256: [u8; 32],
    /// Its chunks, as listed in the response to the put. For an object in stripes, the shards of
    /// all stripes in order.
    pub chunks: Vec<PutChunk>,
    /// Number of shards in each stripe. 0 if the object is replicated.
    pub shards: usize,
    /// Ids of the stripes. Empty if the object is replicated.
    pub stripes: Vec<String>,
    /// For each chunk, the nodes that should store it.
    pub places: Vec<ExpectedPlacement>,
}

impl Stored {
    /// Returns each chunk or stripe as a pair: the id that determines its placement, and its files.
    pub fn units(&self) -> impl Iterator<Item = (&str, &[PutChunk])> {
        let chunks = self.chunks.chunks(self.shards.max(1)).enumerate();
        chunks.map(|(at, files)| {
            let stripe = self.stripes.get(at);
            (stripe.unwrap_or(&files[0].chunk_id).as_str(), files)
        })
    }
}

/// A registered data node.
#[derive(Clone, Debug)]
pub struct Registered {
    /// Name that the placement formula uses.
    pub name: String,
    /// The process.
    pub who: ProcessId,
    /// Failure domain. Empty if the node is its own domain.
    pub domain: String,
}

/// Nodes that should store a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedPlacement {
    /// Nodes that must store it.
    pub must: BTreeSet<ProcessId>,
    /// Nodes that may store it as well: they were stopped during the write, so the write may have
    /// succeeded or not.
    pub may: BTreeSet<ProcessId>,
    /// Required number of copies.
    pub copies: usize,
}

/// The state of a running demo.
pub struct Stage {
    /// The cluster.
    pub cluster: Box<dyn Cluster>,
    /// The `kvfs server` processes that are used instead of `cluster` once the script has run the
    /// line `server`, `servers` or `sites`.
    pub servers: Option<Servers>,
    /// Clock for the expiry of signatures.
    pub clock: Arc<dyn Clock>,
    /// Settings with which gateways and coordinators start.
    pub gateway: GatewaySettings,
    /// Id of the URL key that signs requests.
    pub kid: String,
    /// Variables that `let` defined.
    pub variables: Variables,
    /// All acknowledged objects that were not deleted.
    pub objects: BTreeMap<String, Stored>,
    /// Copy of `objects` at the time of each backup, by its name.
    pub backed_up: BTreeMap<String, BTreeMap<String, Stored>>,
    /// Chunks that may be on disks without an object: from deleted and replaced objects, and from
    /// failed uploads.
    pub leftovers: BTreeSet<ChunkId>,
    /// Chunk files that the script damaged or deleted.
    pub damaged: BTreeSet<(ProcessId, ChunkId)>,
    /// Processes that the script killed.
    pub killed: BTreeSet<ProcessId>,
    /// Coordinators whose disk the script emptied, and which have not joined again.
    pub wiped: BTreeSet<ProcessId>,
    /// The registered data nodes.
    pub registry: Vec<Registered>,
    /// Clients that run in the background.
    pub load: Option<Load>,
    /// Paused downloads, by the name of their reader.
    pub readers: BTreeMap<String, Download>,
    /// An error in the logs is allowed if it contains one of these texts.
    pub allowed_errors: Vec<String>,
    /// Notes about the current line, which are printed but not compared.
    pub notes: Vec<String>,
}

impl Stage {
    /// Starts a demo with no objects.
    pub fn new(cluster: Box<dyn Cluster>, clock: Arc<dyn Clock>) -> Self {
        Self {
            cluster,
            servers: None,
            clock,
            gateway: GatewaySettings::new(),
            kid: "v1".into(),
            variables: Variables::new(),
            objects: BTreeMap::new(),
            backed_up: BTreeMap::new(),
            leftovers: BTreeSet::new(),
            damaged: BTreeSet::new(),
            killed: BTreeSet::new(),
            wiped: BTreeSet::new(),
            registry: Vec::new(),
            load: None,
            readers: BTreeMap::new(),
            allowed_errors: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Returns the number of copies of each chunk.
    pub fn copies(&self) -> Result<usize, DemoError> {
        Ok(self.setting("copies", DEFAULT_COPIES)? as usize)
    }

    /// Returns the maximum size of a chunk.
    pub fn chunk_bytes(&self) -> Result<u64, DemoError> {
        let bytes = self.setting("chunk-size", DEFAULT_CHUNK_BYTES)?;
        Ok(if bytes == 0 {
            DEFAULT_CHUNK_BYTES
        } else {
            bytes
        })
    }

    fn setting(&self, name: &str, default: u64) -> Result<u64, DemoError> {
        Ok(self
            .gateway
            .get(name)
            .map_or(Ok(default), |value| crate::words::amount(value))?)
    }

    /// Returns an acknowledged object.
    pub fn object(&self, name: &str) -> Result<&Stored, DemoError> {
        self.objects
            .get(name)
            .ok_or_else(|| DemoError::usage(format!("no object `{name}` was acknowledged")))
    }

    /// Updates the list of registered nodes from the coordinators.
    pub async fn learn_registry(&mut self) -> Result<(), DemoError> {
        let status = self.cluster.admin()?.fetch(&STATUS).await?;
        let mut registry = Vec::new();
        for node in status
            .nodes
            .into_iter()
            .filter(|node| node.state == NodeState::In)
        {
            let who = self.process_at(&node.addr)?;
            registry.push(Registered {
                name: node.name,
                who,
                domain: node.domain,
            });
        }

        self.registry = registry;
        Ok(())
    }

    /// Returns the process that listens on `address`.
    pub fn process_at(&mut self, address: &str) -> Result<ProcessId, DemoError> {
        let all = self.cluster.processes();
        let found = all.into_keys().find(|who| {
            self.cluster
                .address(*who)
                .is_ok_and(|known| known == address)
        });
        found.ok_or_else(|| {
            DemoError::usage(format!("no process of this demo listens at {address}"))
        })
    }

    /// Returns where `chunk` belongs if it is written now: the running nodes that rank first.
    pub fn place(&mut self, chunk: &str) -> Result<ExpectedPlacement, DemoError> {
        let copies = self.copies()?;
        self.place_key(chunk, copies)
    }

    /// Returns where each shard of a stripe belongs. A shard must stay on the node that the put's
    /// response lists, provided that the placement formula names that node for the stripe. It may
    /// also be on any other node that the formula names.
    fn place_shards(&mut self, stripe: &PutStripe) -> Result<Vec<ExpectedPlacement>, DemoError> {
        let named = self.place_key(&stripe.stripe_id, stripe.shards.len())?;
        let mut places = Vec::new();
        for shard in &stripe.shards {
            let holders = shard
                .replicas
                .iter()
                .map(|address| self.process_at(address));
            let holders: BTreeSet<ProcessId> = holders.collect::<Result<_, _>>()?;
            let must = holders.intersection(&named.must).copied().collect();
            places.push(ExpectedPlacement {
                must,
                may: named.must.union(&named.may).copied().collect(),
                copies: 1,
            });
        }

        Ok(places)
    }

    /// Returns where the `copies` files of a chunk or stripe belong.
    pub(crate) fn place_key(
        &mut self,
        chunk: &str,
        copies: usize,
    ) -> Result<ExpectedPlacement, DemoError> {
        let conditions = self.cluster.processes();
        let names: Vec<&str> = self
            .registry
            .iter()
            .map(|node| node.name.as_str())
            // Rank the nodes, and choose the first running ones, in different failure domains if
            // possible.
            .collect();
        let order = hrw::order(chunk, &names);
        let known = |name: &&str| self.registry.iter().find(|node| node.name == **name);
        let order: Vec<&Registered> = order.iter().filter_map(known).collect();
        let running: Vec<_> = order
            .iter()
            .filter(|node| conditions.get(&node.who) == Some(&Condition::Running))
            .copied()
            .collect();
        let domains: Vec<&str> = running.iter().map(|node| node.domain.as_str()).collect();
        let must = hrw::dealt(&domains)
            .into_iter()
            .take(copies)
            .map(|place| running[place].who)
            .collect();

        let order: Vec<ProcessId> = order.into_iter().map(|node| node.who).collect();
        let may = order
            .iter()
            .filter(|who| conditions.get(who) == Some(&Condition::Stopped))
            .copied()
            .collect();
        Ok(ExpectedPlacement { must, may, copies })
    }

    /// Records that the put of `name` was acknowledged.
    pub fn acknowledged(
        &mut self,
        name: &str,
        content: Content,
        sha256: [u8; 32],
        response: PutResponse,
    ) -> Result<(), DemoError> {
        let mut places: Vec<ExpectedPlacement> = response
            .chunks
            .iter()
            .map(|chunk| self.place(&chunk.chunk_id))
            .collect::<Result<_, _>>()?;
        for stripe in &response.stripes {
            places.extend(self.place_shards(stripe)?);
        }

        let stripes = response.stripes.iter();
        let stripes = stripes.map(|stripe| stripe.stripe_id.clone()).collect();
        let shards = response
            .stripes
            .first()
            .map_or(0, |stripe| stripe.shards.len());
        let chunks = response.chunks.into_iter().chain(
            response
                .stripes
                .into_iter()
                .flat_map(|stripe| stripe.shards),
        );

        let stored = Stored {
            content,
            sha256,
            chunks: chunks.collect(),
            shards,
            stripes,
            places,
        };

        if let Some(replaced) = self.objects.insert(name.to_string(), stored) {
            self.add_leftovers(&replaced)?;
        }
        Ok(())
    }

    /// Records that `name` was deleted.
    pub fn deleted(&mut self, name: &str) -> Result<(), DemoError> {
        match self.objects.remove(name) {
            Some(stored) => self.add_leftovers(&stored),
            None => Ok(()),
        }
    }

    /// Records that the metadata was restored from `backup`, so that later objects no longer exist.
    pub fn restored_from(&mut self, backup: &str) -> Result<(), DemoError> {
        if let Some(then) = self.backed_up.get(backup).cloned() {
            for replaced in std::mem::replace(&mut self.objects, then).into_values() {
                self.add_leftovers(&replaced)?;
            }
        }
        Ok(())
    }

    /// Records that a failed put of `content` may have left chunks on disks.
    pub fn not_acknowledged(&mut self, content: &Content) -> Result<(), DemoError> {
        let chunk_bytes = self.chunk_bytes()?;
        for at in (0..content.size()).step_by(chunk_bytes as usize) {
            let end = content.size().min(at + chunk_bytes);
            let hash = content.sha256(at..end);
            self.leftovers.insert(parse_id(&hex(&hash))?);
        }
        Ok(())
    }

    fn add_leftovers(&mut self, stored: &Stored) -> Result<(), DemoError> {
        for chunk in &stored.chunks {
            self.leftovers.insert(parse_id(&chunk.chunk_id)?);
        }
        Ok(())
    }

    /// Returns the chunks of all objects whose names start with `prefix`, and where they belong.
    pub fn wanted(
        &mut self,
        prefix: &str,
    ) -> Result<BTreeMap<ChunkId, ExpectedPlacement>, DemoError> {
        if self.repairs() {
            self.place_again()?;
        }
        let mut wanted: BTreeMap<ChunkId, ExpectedPlacement> = BTreeMap::new();
        for (_, stored) in self
            .objects
            .iter()
            .filter(|(name, _)| name.starts_with(prefix))
        {
            for (chunk, place) in stored.chunks.iter().zip(&stored.places) {
                let known = wanted.entry(parse_id(&chunk.chunk_id)?).or_default();
                known.copies = known.copies.max(place.copies);
                known.must.extend(&place.must);
                known.may.extend(&place.may);
            }
        }
        Ok(wanted)
    }

    /// Computes the expected placement of all files again from the current nodes, because repairs
    /// move files after nodes were added or removed.
    fn place_again(&mut self) -> Result<(), DemoError> {
        let mut units = Vec::new();
        for (name, stored) in &self.objects {
            let keys = stored.units().map(|(key, _)| key.to_string());
            units.push((name.clone(), stored.shards, keys.collect::<Vec<_>>()));
        }

        for (name, shards, keys) in units {
            let mut places = Vec::new();
            for key in keys {
                if shards == 0 {
                    places.push(self.place(&key)?);
                    continue;
                }
                // Any shard can be on any of these nodes.
                let named = self.place_key(&key, shards)?;
                let place = ExpectedPlacement {
                    must: BTreeSet::new(),
                    may: named.must,
                    copies: 1,
                };
                places.extend(std::iter::repeat_n(place, shards));
            }
            if let Some(stored) = self.objects.get_mut(&name) {
                stored.places = places;
            }
        }
        Ok(())
    }

    /// Returns whether the script damaged or deleted this file, so that the final checks must
    /// excuse it. Always false if repairs are enabled, because they must then have replaced the
    /// file.
    pub fn is_damaged(&self, node: ProcessId, chunk: ChunkId) -> bool {
        !self.repairs() && self.damaged.contains(&(node, chunk))
    }

    /// Returns the chunks of acknowledged objects that have their own record in the metadata.
    /// Shards have none.
    pub fn recorded(&self) -> Result<BTreeSet<ChunkId>, DemoError> {
        let chunks = self
            .objects
            .values()
            .filter(|stored| stored.shards == 0)
            .flat_map(|stored| &stored.chunks);
        chunks.map(|chunk| parse_id(&chunk.chunk_id)).collect()
    }

    /// Returns every chunk on the disks, and the nodes that store it.
    pub fn chunks_on_disks(&mut self) -> Result<BTreeMap<ChunkId, BTreeSet<ProcessId>>, DemoError> {
        let mut found: BTreeMap<ChunkId, BTreeSet<ProcessId>> = BTreeMap::new();
        for node in self.nodes() {
            for chunk in self.cluster.chunks(node)? {
                found.entry(chunk).or_default().insert(node);
            }
        }
        Ok(found)
    }

    /// Returns all data nodes that were ever started.
    pub fn nodes(&mut self) -> Vec<ProcessId> {
        self.cluster
            .processes()
            .into_keys()
            .filter(|who| matches!(who, ProcessId::Node(_)))
            .collect()
    }

    /// Adds a note to the output of the current line.
    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }
}

/// Parses a chunk id of 64 hex digits.
pub fn parse_id(hex: &str) -> Result<ChunkId, DemoError> {
    hex.parse()
        .map_err(|error| DemoError::usage(format!("`{hex}` is not a chunk id: {error}")))
}
