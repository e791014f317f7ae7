//! The endpoints that list, explain and count the recent client requests of all servers. Also
//! records who has changed a setting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::caller::AdminPermission;
use admin_api::diagnostics::MAX_AUTHORSHIPS;
use admin_api::endpoints::RECORD_AUTHORS;
use admin_api::endpoints::requests::Nothing;
use admin_api::trace::{Explanation, Trace, TraceQuery, WhichRequest};
use admin_api::traffic::TrafficReport;
use client::HttpAdmin;
use iam::access::Caller;
use s3::service::requests::{Requests, keep_newest};

use crate::context::{Call, Outcome};
use crate::local::Topic;

/// Minimum time between two writes to the metadata log that record who has changed a setting, so
/// that many changes share one log entry.
const PAUSE: Duration = Duration::from_millis(50);

/// Merges the traces (the lists of recent requests) of all servers. The cursor for the next poll
/// has a part `NAME_CURSOR` for each server.
pub async fn trace(call: Call, query: TraceQuery, _: Nothing) -> Outcome<Trace> {
    let mut cursors = BTreeMap::new();
    for part in query
        .after
        .as_deref()
        .unwrap_or_default()
        .split_terminator('~')
    {
        let wrong = || AdminError::Invalid("`after` must be the cursor of a response".into());
        let (name, cursor) = part.split_once('_').ok_or_else(wrong)?;
        cursors.insert(name.to_string(), cursor.to_string());
    }
    let topic = |name: &str| {
        Topic::Trace(Box::new(TraceQuery {
            after: cursors.get(name).cloned(),
            ..query.clone()
        }))
    };
    let (traces, unreachable) = call.ask_all::<Trace>(topic).await;

    let mut all = Trace {
        unreachable,
        ..Trace::default()
    };
    for (name, mut trace) in traces {
        for request in &mut trace.requests {
            request.server.clone_from(&name);
        }
        all.requests.append(&mut trace.requests);
        all.lost += trace.lost;
        cursors.insert(name, trace.cursor);
    }
    all.cursor = cursors
        .iter()
        .map(|(name, cursor)| format!("{name}_{cursor}~"))
        .collect();
    keep_newest(&mut all, &query);
    Ok(all)
}

pub async fn why(call: Call, which: WhichRequest, _: Nothing) -> Outcome<Explanation> {
    let sees_all = call.who.permission >= AdminPermission::Operate;
    let own_key = call
        .who
        .key
        .clone()
        .filter(|_| !sees_all && !matches!(call.who.caller, Caller::Account(_)));
    let query = TraceQuery {
        status: which.id.is_none().then_some(403),
        id: which.id.clone(),
        account: call
            .who
            .caller
            .account()
            .filter(|_| !sees_all)
            .map(String::from),
        user: own_key.clone(),
        ..TraceQuery::default()
    };
    let mut found = trace(call.clone(), query, Nothing {}).await?;
    // The filter `user` matches both access key ids and user names, and a user could be named like
    // this key's id. So keep only the requests that were signed with the key itself.
    found.requests.retain(|request| {
        own_key
            .as_ref()
            .is_none_or(|key| *key == request.access_key)
    });

    let Some(request) = found.requests.pop() else {
        let whose = if sees_all { "" } else { " of yours" };
        let mut text = format!(
            "no server remembers such a request{whose}, because only recent requests are kept: \
             send the request again, and repeat this command"
        );
        if !found.unreachable.is_empty() {
            text += &format!(". No response from {}", found.unreachable.join(", "));
        }
        return Err(AdminError::NotFound(text).into());
    };
    if which.id.is_some_and(|id| id != request.id)
        && found.requests.iter().any(|other| other.id != request.id)
    {
        return Err(AdminError::Invalid(
            "several ids have this prefix: specify more characters".into(),
        )
        .into());
    }
    Ok(s3::diagnostics::why::explain(&call.s3_service.store, &call.who, request).await)
}

pub async fn own_traffic(call: Call, _: Nothing, _: Nothing) -> Outcome<TrafficReport> {
    Ok(call.local.traffic.report().into())
}

pub async fn traffic(call: Call, _: Nothing, _: Nothing) -> Outcome<TrafficReport> {
    let (reports, unreachable) = call.ask_all(|_| Topic::Traffic).await;
    let sum = crate::traffic::sum(reports.into_iter().map(|named| named.1).collect());
    let sum = sum.ok_or_else(|| AdminError::Unavailable("no server has responded".into()))?;
    Ok(TrafficReport { unreachable, ..sum })
}

/// Adds an entry to the store's list of events for each change of a setting through this gateway,
/// with the change's author. It never returns.
///
/// The event is written after its change, so a crash between the two loses the author's name. That
/// is acceptable: the state machine records the change itself, and the audit log has each request.
pub async fn record_authors(requests: Arc<Requests>, admin: HttpAdmin) {
    loop {
        let changes = requests.next_changes(MAX_AUTHORSHIPS).await;
        if let Err(error) = admin.send(&RECORD_AUTHORS, &changes).await {
            tracing::info!(%error, ?changes, "the authors of changes were not added to the events");
        }
        tokio::time::sleep(PAUSE).await;
    }
}
