//! Details for operators: the results of the probes of the data nodes, the event log, and the
//! record of one object.

use admin_api::diagnostics::{
    Authorship, ChunkRecord, EnvelopeRecord, EventInfo, Events, Heartbeat, MAX_AUTHORSHIPS,
    MAX_PAGE_EVENTS, MAX_RECORD_CHUNKS, NEVER, NodeHeartbeat, ObjectRecord, PAGE_EVENTS, RoleInfo,
    SchemeRecord, StripeRecord,
};
use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::responses::Counts;
use admin_api::{AdminError, endpoints};
use api::MetaError;
use api::metadata::Seen;
use api::query::raw_assignments;
use axum::response::Response;
use bootstrap::admin_router::render;
use bytes::Bytes;
use domain::encryption::{Envelope, Parent};
use domain::event::{Event, EventKind};
use domain::located::LocatedExtent;
use domain::record::ObjectName;
use domain::timestamp::rfc3339;
use domain::view::Health;
use domain::{BucketName, ChunkId, NodeId, ObjectKey};
use meta::{Command, events, query};
use percent_encoding::percent_decode_str;

use super::routing::{Outcome, Routes};
use crate::core::Leader;
use crate::service::Coordinator;

/// Maximum length of each text that describes the author of a change. Usual names are much shorter.
const MAX_AUTHOR_CHARS: usize = 300;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::STATUS, |coordinator, _, _| async move {
            coordinator.status().await
        })
        .serve(&endpoints::HEARTBEAT, |coordinator, _, _| async move {
            coordinator.heartbeat().await
        })
        .serve(&endpoints::ROLE, role)
        .serve(&endpoints::EVENTS, |coordinator, page, _| async move {
            coordinator
                .events(page.after, page.limit.unwrap_or(PAGE_EVENTS))
                .await
        })
        .serve(&endpoints::RECORD_AUTHORS, record_authors)
        .serve(&endpoints::META_INFO, counts)
        .raw(&endpoints::OBJECT.route, object)
}

/// Returns whether this coordinator is the leader or a follower.
async fn role(coordinator: Coordinator, _: Nothing, _: Nothing) -> Result<RoleInfo, AdminError> {
    Ok(match coordinator.leader() {
        Leader::Local if coordinator.core.group.leads_a_majority() => RoleInfo::primary(),
        // The coordinator has the leader's role, but no quorum has confirmed that recently, so
        // report it as a follower.
        Leader::Local | Leader::Unknown => RoleInfo::follower(None),
        Leader::Remote(leader) => RoleInfo::follower(Some(leader)),
    })
}

async fn record_authors(
    coordinator: Coordinator,
    _: Nothing,
    all: Vec<Authorship>,
) -> Outcome<Nothing> {
    if all.len() > MAX_AUTHORSHIPS {
        return Err(AdminError::Invalid(format!(
            "expected at most {MAX_AUTHORSHIPS} entries"
        )));
    }
    let event = |authorship: &Authorship| {
        let cut = |text: &String| text.chars().take(MAX_AUTHOR_CHARS).collect::<String>();
        let [who, action, subject] =
            [&authorship.who, &authorship.action, &authorship.subject].map(cut);
        let on = if subject.is_empty() { "" } else { " on " };
        let kind = if authorship.is_administration {
            EventKind::Administered
        } else {
            EventKind::Changed
        };
        Event::new(kind, &subject).with(format_args!("{action}{on}{subject}, by {who}"))
    };
    let events = all.iter().map(event).collect();
    coordinator.core.decide(Command::Record { events }).await?;
    Ok(Nothing {})
}

async fn counts(coordinator: Coordinator, _: Nothing, _: Nothing) -> Outcome<Counts> {
    Ok(coordinator.meta_info().await?.into())
}

async fn object(coordinator: Coordinator, query: String, _: Bytes) -> Response {
    let object = async {
        let name = parse_name(&query).map_err(AdminError::Invalid)?;
        coordinator.inspect(&name).await
    };
    render(object.await)
}

/// Parses `bucket=…&key=…`. The values are percent-decoded once.
fn parse_name(query: &str) -> Result<ObjectName, String> {
    let find = |name: &str| {
        let found = raw_assignments(query).find(|pair| pair.0 == name);
        let (_, value) =
            found.ok_or_else(|| format!("missing {name}; expected ?bucket=BUCKET&key=KEY"))?;
        Ok::<Vec<u8>, String>(percent_decode_str(value).collect())
    };
    let bucket =
        String::from_utf8(find("bucket")?).map_err(|_| "a bucket's name is text".to_string())?;
    let bucket = BucketName::parse(&bucket).map_err(|error| error.to_string())?;
    let key = ObjectKey::parse(&find("key")?).map_err(|error| error.to_string())?;
    Ok(ObjectName { bucket, key })
}

impl Coordinator {
    /// Returns the results of all probes.
    pub async fn heartbeat(&self) -> Result<Heartbeat, AdminError> {
        let (_, nodes) = self.core.registered().await?;
        let (now, probes) = (self.core.clock.monotonic(), self.core.probes.lock().clone());
        let names = self.core.disk_names();
        let show = |(id, row): (NodeId, domain::registry::NodeRow)| {
            let probe = probes.get(&id).cloned().unwrap_or_default();
            let health = probe.health.unwrap_or(Health::Suspect);
            let last_error = probe.describe_problem(&names.name_of(&row.addr));
            NodeHeartbeat {
                addr: row.addr,
                healthy: health == Health::Up,
                last_seen: probe.seen_ms.map_or_else(|| NEVER.to_string(), rfc3339),
                last_error,
                latency_ms: probe.latency.as_millis() as u64,
                consec_fails: probe.misses,
                total_probes: probe.probes,
                health,
                gateways_reaching: self.core.gateway_reports.count(id, now, Seen::Answers),
                gateways_missing: self.core.gateway_reports.count(id, now, Seen::Silent),
            }
        };

        let mut statuses: Vec<_> = nodes.into_iter().map(show).collect();
        statuses.sort_by(|a, b| a.addr.cmp(&b.addr));
        Ok(Heartbeat {
            enabled: true,
            statuses,
        })
    }

    /// Returns at most `limit` events after number `after`. Without `after`, the newest ones.
    pub async fn events(&self, after: Option<u64>, limit: u64) -> Result<Events, AdminError> {
        let tables = self.core.read().await?;
        let (newest, limit) = (events::newest(&tables)?, limit.min(MAX_PAGE_EVENTS));
        let after = after.unwrap_or(newest.saturating_sub(limit));
        let events = events::after(&tables, after, limit as usize)?;
        let names = crate::events::names_for(&self.core, &tables, &events)?;
        let info = |(id, row): (u64, domain::event::EventRow)| {
            let (kind, text) = row.event.describe(&names);
            EventInfo {
                id,
                time: rfc3339(row.time_ms),
                kind: kind.into(),
                subject: row.event.subject,
                text,
            }
        };
        Ok(Events {
            newest,
            events: events.into_iter().map(info).collect(),
        })
    }

    /// Returns the record of an object.
    async fn inspect(&self, name: &ObjectName) -> Result<ObjectRecord, AdminError> {
        let (cluster, nodes) = self.core.registered().await?;
        let tables = self.core.read().await?;
        let layout = self.core.layout(&tables)?;
        let found = query::object(&tables, name)?;
        let (_, row) =
            found.ok_or_else(|| AdminError::NotFound(format!("there is no object {name}")))?;
        let body = query::body(&tables, row.body)?;
        let body = body.ok_or_else(|| MetaError::Failed {
            reason: format!(
                "the metadata of {name} refers to content that has no record, so the metadata is \
                 inconsistent"
            ),
        })?;
        let address = |id: NodeId| {
            let node = nodes.iter().find(|(node, _)| *node == id);
            node.map_or_else(|| id.to_string(), |(_, row)| row.addr.clone())
        };

        let record = |id: ChunkId, size: u32, nodes: Vec<NodeId>| ChunkRecord {
            chunk_id: id.to_hex(),
            size: u64::from(size),
            replicas: nodes.into_iter().map(address).collect(),
        };

        let (mut chunks, mut stripes, mut ec, mut more) = (Vec::new(), Vec::new(), None, false);
        for index in 0..body.extents {
            let shown: usize = chunks.len()
                + stripes
                    .iter()
                    .map(|s: &StripeRecord| s.shards.len())
                    .sum::<usize>();
            let available = MAX_RECORD_CHUNKS - shown;
            match query::extent(&tables, &layout, row.body, index)? {
                None => {}
                Some(LocatedExtent::Chunks(extent)) => {
                    more = extent.len() > available
                        || (extent.len() == available && index + 1 < body.extents);
                    let shown = extent.into_iter().take(available);
                    chunks.extend(shown.map(|at| record(at.chunk.id, at.chunk.length, at.nodes)));
                }
                Some(LocatedExtent::Stripes(extent)) => {
                    let Some(first) = extent.first() else {
                        continue;
                    };
                    let (scheme, shard_size) = (first.scheme, u64::from(first.shard_bytes));
                    let (k, m) = (scheme.data(), scheme.parity());
                    ec.get_or_insert(SchemeRecord {
                        k,
                        m,
                        shard_size,
                        data_size: row.size,
                    });
                    let fit = available / scheme.shards();
                    more = extent.len() > fit || (extent.len() == fit && index + 1 < body.extents);
                    stripes.extend(extent.into_iter().take(fit).map(|stripe| {
                        StripeRecord {
                            stripe_id: stripe.stripe.id.to_hex(),
                            data_len: u64::from(stripe.stripe.length),
                            shards: stripe
                                .shards
                                .into_iter()
                                .map(|shard| record(shard.id, stripe.shard_bytes, shard.nodes))
                                .collect(),
                        }
                    }));
                }
            }
            if more {
                break;
            }
        }

        let encoding = query::encoding(&tables, row.body)?;
        let remote = meta::moving::remote_body(&tables, row.body, &body)?;
        Ok(ObjectRecord {
            source: remote.map(|remote| remote.source),
            encryption: encoding.envelope.map(envelope_record),
            compressed_bytes: encoding.compressed.map(|compressed| compressed.length.0),
            bucket: name.bucket.as_str().to_string(),
            key: name.key.to_string(),
            size: row.size,
            content_type: row.content_type,
            etag: row.etag,
            version: row.revision,
            created_at: rfc3339(row.created_ms),
            class: cluster
                .classes
                .get(usize::from(body.class.0))
                .cloned()
                .unwrap_or_default(),
            chunks,
            ec,
            stripes,
            more,
        })
    }
}

fn envelope_record(envelope: Envelope) -> EnvelopeRecord {
    EnvelopeRecord {
        key: match envelope.parent {
            Parent::Named { name, version, .. } => Some(format!("{name}/{version}")),
            Parent::Client { .. } => None,
        },
        salt: domain::id::hex(&envelope.salt),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_decoded_once() {
        let name = parse_name("bucket=b&key=a%2Fb%2525%00").expect("a name");
        assert_eq!(
            (name.bucket.as_str(), name.key.as_bytes()),
            ("b", &b"a/b%25\0"[..])
        );
        for bad in [
            "",
            "bucket=b",
            "key=k",
            "bucket=%ff&key=k",
            "bucket=a/b&key=k",
            "bucket=b&key=",
        ] {
            assert!(parse_name(bad).is_err(), "{bad}");
        }
    }
}
