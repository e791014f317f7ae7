//! Implements the `Metadata` interface: changes become commands, and queries become linearizable
//! reads.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use api::metadata::{
    BUSY_CLIENTS, Changed, FoundExtent, Grant, ListPage, ListQuery, MAX_BUCKETS, MAX_LIST,
    MetaError, Metadata, Seen, VIEW_POLL,
};
use api::reads::{self, FoundBucket, FoundContent, FoundObject, FoundVersion, Read, ReadResponse};
use async_trait::async_trait;
use consensus::Snapshot;
use domain::change::moving::{MoveChange, MoveStep};
use domain::change::site::{SiteChange, SiteStep};
use domain::change::{Change, ChangeOptions, FeedChange, Renewal, Session};
use domain::compression::Encoding;
use domain::config::Value;
use domain::feed::{Cursor, MAX_CHANGES, Step};
use domain::keys_version::KeysVersion;
use domain::level::MAX_HOLDER_CHARS;
use domain::record::{BodyKind, BucketRow};
use domain::urlkey::UrlKey;
use domain::version::ListRequest;
use domain::view::ClusterView;
use domain::{BucketName, LogPosition, NodeId, ObjectKey};
use meta::{Command, Reply, Tables, authors, query, sites, usage};

use crate::core::Core;
use crate::leases::lifecycle_turn;
use crate::moving;
use crate::service::Coordinator;

#[async_trait]
impl Metadata for Coordinator {
    async fn open_lease(&self, holder: &str) -> Result<Grant, MetaError> {
        let known = self.core.group.applied().get();
        let holder = holder.chars().take(MAX_HOLDER_CHARS).collect();
        match self
            .core
            .propose(Command::OpenLease { holder, known })
            .await?
        {
            (index, Reply::Lease(lease)) => Ok(Grant { lease, index }),
            (_, Reply::Refused(reason)) => Err(MetaError::Refused { reason }),
            (_, other) => Err(unexpected(&other)),
        }
    }

    async fn renew_lease(
        &self,
        lease: LogPosition,
        renewal: Renewal,
    ) -> Result<Option<u64>, MetaError> {
        match self
            .core
            .propose(Command::RenewLease { lease, renewal })
            .await?
        {
            (index, Reply::Done) => Ok(Some(index)),
            (_, Reply::LeaseGone) => Ok(None),
            (_, other) => Err(unexpected(&other)),
        }
    }

    async fn close_lease(&self, lease: LogPosition) -> Result<(), MetaError> {
        self.core
            .propose(Command::CloseLease { lease })
            .await
            .map(drop)
    }

    async fn change(&self, session: Session, change: Change) -> Result<Changed, MetaError> {
        self.commit(Command::Change { session, change }).await
    }

    async fn change_with(
        &self,
        session: Session,
        change: Change,
        options: ChangeOptions,
    ) -> Result<Changed, MetaError> {
        let command = match options.only_keys() {
            Some(keys) => Command::KeyedChange {
                keys,
                session,
                change,
            },
            None => Command::ChangeWith {
                session,
                change,
                options,
            },
        };
        self.commit(command).await
    }

    async fn extent(&self, body: LogPosition, extent: u32) -> Result<FoundExtent, MetaError> {
        let tables = self.core.read().await?;
        let layout = self.core.layout(&tables)?;
        let located = query::extent(&tables, &layout, body, extent)?;
        Ok(FoundExtent {
            index: tables.index(),
            located: located.ok_or(MetaError::NotFound)?,
        })
    }

    async fn list(&self, query: &ListQuery) -> Result<ListPage, MetaError> {
        let tables = self.core.read().await?;
        let ListQuery {
            bucket,
            prefix,
            after,
            limit,
        } = query;
        let bucket_exists = query::bucket(&tables, bucket)?.is_some();
        let page = query::list(
            &tables,
            bucket,
            prefix,
            after.as_deref(),
            (*limit).min(MAX_LIST),
        );
        let is_hidden = !bucket_exists && meta::forks::is_reserved(&tables, bucket)?;
        let (objects, more) = if is_hidden {
            (Vec::new(), false)
        } else {
            page?
        };
        Ok(ListPage {
            bucket_exists,
            objects,
            more,
        })
    }

    async fn buckets(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(BucketName, BucketRow)>, MetaError> {
        let tables = self.core.read().await?;
        Ok(query::buckets(&tables, after, limit.min(MAX_BUCKETS))?)
    }

    /// Returns the view of the data nodes once it differs from `known`. Only the leader responds,
    /// because it probes the nodes. The long poll ends when this coordinator stops leading.
    async fn view(&self, known: u64) -> Result<ClusterView, MetaError> {
        let mut view = self.core.view.subscribe();
        let mut leader_term = self.core.leader_term.subscribe();
        self.core.term()?;
        let changed = async {
            tokio::select! {
                biased;
                _ = view.wait_for(|view| view.revision != known) => {}
                _ = leader_term.wait_for(Option::is_none) => {}
            }
        };
        // If the long poll times out, return the current view.
        tokio::time::timeout(VIEW_POLL, changed).await.ok();
        self.core.term()?;
        Ok(ClusterView::clone(&self.core.view.get()))
    }

    async fn report_nodes(
        &self,
        lease: LogPosition,
        seen: &[(NodeId, Seen)],
    ) -> Result<(), MetaError> {
        self.core.term()?;
        if seen.contains(&BUSY_CLIENTS) {
            self.core.budget.note_busy_clients();
        }
        self.core
            .gateway_reports
            .note(lease, seen, self.core.clock.monotonic());
        Ok(())
    }

    async fn url_keys(&self) -> Result<Vec<UrlKey>, MetaError> {
        self.core.open_url_keys().await
    }

    async fn set_config(&self, seen: u64, rows: Vec<(String, Value)>) -> Result<bool, MetaError> {
        self.core.term()?;
        let is_set = self.core.set_config(seen, rows).await?;
        // If this refresh fails, the next probe tells the gateways that the configuration has
        // changed.
        self.core.refresh_view().await.ok();
        Ok(is_set)
    }

    async fn read(&self, read: &Read) -> Result<ReadResponse, MetaError> {
        let tables = self.core.read().await?;
        self.respond_safely(tables, read).await
    }

    async fn keyed_read(&self, read: &Read) -> Result<(KeysVersion, ReadResponse), MetaError> {
        let tables = self.core.read().await?;
        let keys = tables.cluster()?.map(KeysVersion::from);
        Ok((
            keys.unwrap_or_default(),
            self.respond_safely(tables, read).await?,
        ))
    }
}

impl Coordinator {
    /// Proposes the change of a gateway.
    async fn commit(&self, command: Command) -> Result<Changed, MetaError> {
        if command.change().is_some_and(adds_rows) && self.core.full.load(Ordering::Relaxed) {
            let reason = format!(
                "less than {} MiB or 2 % of the inodes are free",
                self.core.settings.reserve_bytes >> 20
            );
            return Err(MetaError::Full { reason });
        }

        // Accept changes only after the term has begun, because a new leader first checks that the
        // nodes have not seen newer metadata. The command need not name the term: if this
        // coordinator leads again in the next term, its metadata is still the newest.
        self.core.term()?;
        let is_setting = matches!(
            command.change(),
            Some(
                Change::SetBucket { .. }
                    | Change::Move(MoveChange {
                        step: MoveStep::Begin { .. },
                        ..
                    })
            )
        );
        let proposed = self.core.propose(command).await?;
        if is_setting {
            // Tell the gateways about a new default encryption or a new move at once. If this
            // refresh fails, the next probe tells them.
            self.core.refresh_view().await.ok();
        }
        match proposed {
            (index, Reply::Changed(outcome)) => Ok(Changed { index, outcome }),
            (_, Reply::Refused(reason)) => Err(MetaError::Outdated { reason }),
            (_, other) => Err(unexpected(&other)),
        }
    }

    /// Serves a read. A sole voter acknowledges a change only once a *log replica* on a data disk
    /// has it, and some reads act as acknowledgments. For example, a retried upload completion or
    /// revocation succeeds if it reads that its work is already done. Such reads wait for the log
    /// replica, like the original request.
    async fn respond_safely(
        &self,
        tables: Snapshot,
        read: &Read,
    ) -> Result<ReadResponse, MetaError> {
        let response = self.respond(&tables, read)?;
        let may_acknowledge = match response {
            ReadResponse::Upload(None) => true,
            // Wait only if a change is already waiting, because every gateway reads the identities
            // when it starts. No replica may be ready at that time. A waiting read would then push
            // the store into degraded mode, in which it acknowledges changes without log replicas.
            ReadResponse::Identities(Some(_)) => self.core.log_replicas.has_waiters(),
            _ => false,
        };
        let index = tables.index();
        drop(tables);
        if may_acknowledge && self.core.has_begun_term() {
            self.core.log_replicas.wait_for_replica(index).await?;
        }
        Ok(response)
    }

    fn respond(&self, tables: &Snapshot, read: &Read) -> Result<ReadResponse, MetaError> {
        Ok(match read {
            Read::Bucket(name) => ReadResponse::Bucket(find_bucket(tables, name, None)?),
            Read::Buckets { after, limit } => {
                let limit = (*limit).min(reads::MAX_BUCKETS);
                let buckets = query::buckets(tables, after.as_deref(), limit)?.into_iter();
                let buckets = buckets.map(|(name, row)| with_settings(tables, name, row, None));
                ReadResponse::Buckets(buckets.collect::<Result<_, _>>()?)
            }
            Read::Version { name, id, known } | Read::Head(name, id, known) => {
                let bucket = find_bucket(tables, &name.bucket, *known)?;
                let is_hidden = bucket.is_none() && meta::forks::is_reserved(tables, &name.bucket)?;
                let found = query::version(tables, name, *id)?.filter(|_| !is_hidden);
                self.located(tables, bucket, found, !matches!(read, Read::Head(..)))?
            }
            Read::KeptVersion(bucket, place) => self.located(
                tables,
                None,
                meta::holders::kept_version(tables, bucket, *place)?,
                true,
            )?,
            Read::Forecast(bucket, keys) => {
                ReadResponse::Forecast(meta::forecast::of_restore(tables, bucket, keys)?)
            }
            Read::Arrivals(bucket) => ReadResponse::Arrivals(query::arrivals(tables, bucket)?),
            Read::Inbound(bucket) => ReadResponse::Inbound(sites::inbound(tables, bucket)?),
            Read::RuleDetails(bucket) => {
                ReadResponse::RuleDetails(meta::feed::rule_details(tables, bucket)?)
            }
            Read::Tombstones(name, from) => {
                ReadResponse::Tombstones(sites::tombstones_of_key(tables, name, *from)?)
            }
            Read::RemovedKeys(bucket, prefix, after) => ReadResponse::RemovedKeys(
                sites::removed_keys(tables, bucket, prefix, after.as_ref())?,
            ),
            Read::FeedBegan(bucket) => {
                let now_ms = self.core.clock.wall_ms();
                ReadResponse::FeedBegan(meta::feed::began_ms(tables, bucket, now_ms)?)
            }
            Read::List(bucket, browse) => list_page(tables, bucket, browse)?,
            Read::Upload(name, id) => ReadResponse::Upload(query::upload(tables, name, *id)?),
            Read::Parts(upload) => ReadResponse::Parts(query::parts(tables, *upload)?),
            Read::PartsOfBody(id) => parts_of_body(tables, *id)?,
            Read::Config => ReadResponse::Config(self.core.open_config(tables)?),
            Read::Identities(known) => {
                ReadResponse::Identities(self.core.open_identities(tables, *known)?)
            }
            Read::BucketEncryption(name) => {
                let encryption = query::bucket_encryption(tables, name)?;
                ReadResponse::BucketEncryption(query::bucket(tables, name)?.map(|_| encryption))
            }
            Read::Admission(to, size) => ReadResponse::Admission(usage::check(tables, to, *size)?),
            Read::Usage(after) => {
                ReadResponse::Usage(usage::page(tables, after.as_deref(), MAX_BUCKETS)?)
            }
            Read::Cluster => ReadResponse::Cluster(reads::ClusterFacts {
                level: query::level(tables)?,
                gateway_level: query::level_of_leases(tables)?,
                clock: query::clock_history(tables)?,
            }),
            Read::Redundancy(body) => ReadResponse::Redundancy(redundancy(tables, *body)?),
            Read::Damage(wanted) => {
                let layout = self.core.layout(tables)?;
                ReadResponse::Damage(crate::damage::find(tables, &layout, wanted)?)
            }
            Read::Rewrites => {
                let mut rewrites = meta::rewrites::all(tables)?;
                rewrites.retain(|(_, row)| !row.progress.is_done);
                ReadResponse::Rewrites(rewrites)
            }
            Read::CompressingRewrites => {
                ReadResponse::CompressingRewrites(meta::rewrites::compressing(tables)?)
            }
            Read::Changes(bucket, wanted) => {
                let now_ms = self.core.clock.wall_ms();
                ReadResponse::Changes(meta::feed::page(tables, bucket, wanted, now_ms)?)
            }
            Read::Kept(bucket, places) => {
                ReadResponse::Kept(meta::feed::rows_before(tables, bucket, places)?)
            }
            Read::LifecycleTurn(lease, is_wanted) => {
                ReadResponse::LifecycleTurn(lifecycle_turn(&self.core, tables, *lease, *is_wanted)?)
            }
            Read::Replication(bucket, failures) => ReadResponse::Replication(
                meta::feed::rule_states(tables, bucket.as_ref(), failures)?,
            ),
            Read::Waiting if meta::offsite::row(tables)?.is_paused => {
                ReadResponse::Waiting(Vec::new())
            }
            Read::Waiting => ReadResponse::Waiting(meta::feed::waiting(tables)?),
            Read::VersionAuthors(bucket, versions) => version_authors(tables, bucket, versions)?,
            Read::ChangeAuthors(bucket, cursors) => change_authors(tables, bucket, cursors)?,
            Read::Credentials => ReadResponse::Credentials(self.core.open_credentials(tables)?),
            Read::Content(id) => {
                ReadResponse::Content(self.core.content(tables, *id)?.map(Box::new))
            }
            Read::Moving(read) => ReadResponse::Moving(moving::respond(&self.core, tables, read)?),
        })
    }

    fn located(
        &self,
        tables: &Snapshot,
        bucket: Option<FoundBucket>,
        found: Option<query::FoundRow>,
        with_body: bool,
    ) -> Result<ReadResponse, MetaError> {
        let mut version = found
            .map(|found| self.core.locate(tables, found, with_body))
            .transpose()?;
        let envelope = version.as_mut().and_then(|version| version.envelope.take());
        let compressed = version
            .as_mut()
            .and_then(|version| version.compressed.take());
        let remote = version.as_mut().and_then(|version| version.remote.take());
        let found = Box::new(FoundObject { bucket, version });
        if let Some(remote) = remote {
            return Ok(ReadResponse::RemoteVersion(found, remote));
        }
        if compressed.is_some() {
            let encoding = Encoding {
                compressed,
                envelope,
            };
            return Ok(ReadResponse::CompressedVersion(found, encoding));
        }
        Ok(match envelope {
            Some(envelope) => ReadResponse::EncryptedVersion(found, envelope),
            None => ReadResponse::Version(found),
        })
    }
}

fn list_page(
    tables: &dyn Tables,
    bucket: &BucketName,
    browse: &ListRequest,
) -> Result<ReadResponse, MetaError> {
    let browse = ListRequest {
        limit: browse.limit.min(MAX_LIST),
        ..browse.clone()
    };
    Ok(ReadResponse::List(query::browse(tables, bucket, &browse)?))
}

fn version_authors(
    tables: &dyn Tables,
    bucket: &BucketName,
    versions: &[(ObjectKey, LogPosition)],
) -> Result<ReadResponse, MetaError> {
    let versions = versions.iter().take(MAX_LIST);
    let found = versions.map(|(key, at)| authors::of_version(tables, bucket, key, *at));
    Ok(ReadResponse::Authors(found.collect::<Result<_, _>>()?))
}

fn change_authors(
    tables: &dyn Tables,
    bucket: &BucketName,
    cursors: &[Cursor],
) -> Result<ReadResponse, MetaError> {
    let cursors = cursors.iter().take(MAX_CHANGES);
    let found = cursors.map(|cursor| authors::of_change(tables, bucket, *cursor));
    Ok(ReadResponse::Authors(found.collect::<Result<_, _>>()?))
}

fn parts_of_body(tables: &dyn Tables, id: LogPosition) -> Result<ReadResponse, MetaError> {
    let body = query::body(tables, id)?.ok_or(MetaError::NotFound)?;
    let parts = query::parts_of_body(tables, id, &body)?;
    let whole = query::encoding(tables, id)?;
    if whole.compressed.is_some() {
        let mut encoded = Vec::with_capacity(parts.len());
        for part in parts {
            let encoding = query::encoding(tables, part.body)?;
            encoded.push((part, encoding));
        }
        return Ok(ReadResponse::CompressedParts(encoded));
    }
    // The parts of a remote body have no bodies yet, and so no envelopes.
    if whole.envelope.is_none() || matches!(body.kind, BodyKind::Remote(_)) {
        return Ok(ReadResponse::PartsOfBody(parts));
    }
    let mut encrypted = Vec::with_capacity(parts.len());
    for part in parts {
        let envelope = query::envelope(tables, part.body)?.ok_or(MetaError::NotFound)?;
        encrypted.push((part, envelope));
    }
    Ok(ReadResponse::EncryptedParts(encrypted))
}

/// Returns the redundancy of a body, the stored content of an object version. Copies that wait to
/// be converted to stripes count as stripes.
fn redundancy(tables: &dyn Tables, body: LogPosition) -> Result<reads::BodyRedundancy, MetaError> {
    let mut found = reads::BodyRedundancy::default();
    // A part has a lower id than any body that contains it. So if the highest id is visited first,
    // a part that several bodies share is read only once.
    let mut open = BTreeSet::from([body]);
    while let Some(id) = open.pop_last() {
        let Some(body) = query::body(tables, id)? else {
            continue;
        };
        match body.kind {
            BodyKind::Parts => {
                let parts = query::parts_of_body(tables, id, &body)?;
                open.extend(parts.iter().map(|part| part.body));
            }
            BodyKind::Remote(_) => {}
            BodyKind::Stripes(scheme) if found.schemes.contains(&scheme) => {}
            BodyKind::Stripes(scheme) => found.schemes.push(scheme),
            BodyKind::Chunks => {
                for at in query::units_of_body(tables, id)? {
                    let row = query::unit(tables, at)?.ok_or(MetaError::NotFound)?;
                    let fewest = found.fewest_copies.get_or_insert(row.copies);
                    *fewest = row.copies.min(*fewest);
                    found.longest_chunk = row.file_bytes.max(found.longest_chunk);
                }
            }
        }
    }
    Ok(found)
}

fn find_bucket(
    tables: &dyn Tables,
    name: &BucketName,
    known: Option<LogPosition>,
) -> Result<Option<FoundBucket>, MetaError> {
    let row = query::bucket(tables, name)?;
    row.map(|row| with_settings(tables, name.clone(), row, known))
        .transpose()
}

fn with_settings(
    tables: &dyn Tables,
    name: BucketName,
    row: BucketRow,
    known: Option<LogPosition>,
) -> Result<FoundBucket, MetaError> {
    let info = query::bucket_info(tables, &name)?;
    Ok(FoundBucket {
        info,
        attributes: if known == Some(info.changed_at) || known == Some(reads::NO_SETTINGS) {
            None
        } else {
            Some(query::bucket_attributes(tables, &name)?)
        },
        name,
        row,
    })
}

impl Core {
    /// Completes a version with the description of how its content (its *body*) is compressed or
    /// encrypted. With `with_body`, also adds the beginning of the body's list of chunks.
    fn locate(
        &self,
        tables: &Snapshot,
        found: query::FoundRow,
        with_body: bool,
    ) -> Result<FoundVersion, MetaError> {
        let id = found.row.object.body;
        let content = if found.row.info.is_marker || !with_body {
            encoding_only(tables, id)?
        } else {
            self.content(tables, id)?.ok_or_else(|| MetaError::Failed {
                reason: format!("the version at {} points at no body", found.at),
            })?
        };

        Ok(FoundVersion {
            index: content.index,
            at: found.at,
            extents: content.extents,
            class: content.class,
            first: content.first,
            envelope: content.envelope,
            compressed: content.compressed,
            remote: content.remote,
            row: found.row,
        })
    }

    /// Returns what is needed to read the first bytes of a body, if it exists.
    fn content(
        &self,
        tables: &Snapshot,
        id: LogPosition,
    ) -> Result<Option<FoundContent>, MetaError> {
        let layout = self.layout_at(tables, tables.cluster()?.map_or(0, |row| row.epoch))?;
        let Some((body, first)) = query::body_with_extent(tables, &layout, id, 0)? else {
            return Ok(None);
        };
        Ok(Some(FoundContent {
            extents: body.extents,
            class: body.class,
            first: first.unwrap_or_default(),
            remote: meta::moving::remote_body(tables, id, &body)?.map(Box::new),
            ..encoding_only(tables, id)?
        }))
    }
}

/// Returns how a body is compressed or encrypted, without the locations of its bytes.
fn encoding_only(tables: &Snapshot, id: LogPosition) -> Result<FoundContent, MetaError> {
    let encoding = query::encoding(tables, id)?;
    Ok(FoundContent {
        index: tables.index(),
        envelope: encoding.envelope,
        compressed: encoding.compressed,
        ..FoundContent::default()
    })
}

/// Returns whether a change adds rows. A nearly full disk keeps its last free space for changes
/// that remove rows.
fn adds_rows(change: &Change) -> bool {
    if let Change::Guarded { change, .. } = change {
        return adds_rows(&change.unguarded());
    }
    if let Change::Dated { change, .. } = change {
        return adds_rows(&change.undated());
    }
    matches!(
        change,
        Change::Put(_)
            | Change::PutObject(_)
            | Change::CreateBucket { .. }
            | Change::BeginBody { .. }
            | Change::Append { .. }
            | Change::SetBucket { .. }
            | Change::PutVersion(_)
            | Change::CopyOntoItself { .. }
            | Change::SetVersion(_)
            | Change::BeginUpload { .. }
            | Change::PutPart(_)
            | Change::Replica(_)
            | Change::Site(SiteChange {
                step: SiteStep::Supersede { .. },
                ..
            })
            | Change::Rewrite(_)
            | Change::Move(MoveChange {
                step: MoveStep::Begin { .. }
                    | MoveStep::Adopt(_)
                    | MoveStep::Complete { .. }
                    | MoveStep::StagePart { .. },
                ..
            })
            | Change::Feed(
                FeedChange::Put(..)
                    | FeedChange::Set { .. }
                    | FeedChange::RevertAs { .. }
                    | FeedChange::Rewrite { .. }
                    | FeedChange::Step {
                        step: Step::Open | Step::Revert { .. },
                        ..
                    }
            )
    )
}

fn unexpected(reply: &Reply) -> MetaError {
    MetaError::Failed {
        reason: format!("the state machine returned {reply:?}"),
    }
}
