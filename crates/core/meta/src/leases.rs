//! Leases. A lease is a gateway's renewable permission to commit changes. It holds the replies to
//! these changes, and a *low watermark*: the oldest log index that the gateway's running requests
//! rely on. Chunks are only deleted once all low watermarks have passed the log index at which the
//! delete was planned.
//!
//! A change is refused once its lease has ended, so deletes need not wait for a gateway without a
//! lease. Each change has a request number within its lease, so a retry gets the original reply and
//! changes nothing. `objects::lease` is the gateway's side.

use domain::LogPosition;
use domain::author::{Author, Principal};
use domain::change::{Change, ChangeOptions, MAX_NAMED_BODIES, Refusal, Renewal, Session};
use domain::keys_version::KeysVersion;
use domain::record::LeaseRow;

use crate::command::Reply;
use crate::keys;
use crate::machine::{self, CommandError, Machine, contradiction};
use crate::tables::Table;

/// Maximum number of old replies that one command removes. A command adds only one reply, so
/// removal keeps up.
const FORGET_REPLIES: usize = 16;

impl Machine<'_> {
    /// Executes a change once. If it is repeated, the recorded reply is returned.
    pub(crate) fn once(
        &mut self,
        session: Session,
        change: &Change,
        options: &ChangeOptions,
    ) -> Result<Reply, CommandError> {
        let mut lease = self.lease(session.lease)?.ok_or(Refusal::LeaseGone)?;
        let key = keys::pair(session.lease, session.request);
        if let Some(recorded) = self.get(Table::Sessions, &key)? {
            return Ok(Reply::Changed(recorded));
        }
        if session.request < lease.lowest {
            return Err(Refusal::Forgotten {
                request: session.request,
            }
            .into());
        }

        let present = KeysVersion::from(&self.cluster);
        if options.keys.is_some_and(|keys| keys < present) {
            return Err(Refusal::OldKeys(present).into());
        }

        if let Some(author) = &options.author {
            self.author = self.author_id(author)?;
            self.is_import = matches!(author, Author::Import(_));
            self.is_administrator = matches!(
                author,
                Author::Client(Principal::Administrator) | Author::Import(Principal::Administrator)
            );
        }
        let executed = self.change(session.lease, change);
        self.author = None;
        self.is_import = false;
        self.is_administrator = false;
        let outcome = match executed {
            Ok(outcome) => Ok(outcome),
            Err(CommandError::Refused(refusal)) => Err(refusal),
            Err(error) => return Err(error),
        };
        self.put(Table::Sessions, &key, &outcome)?;
        if session.lowest > lease.lowest {
            lease.lowest = session.lowest;
            self.put(Table::Leases, &keys::position(session.lease), &lease)?;
        }

        self.forget_replies(session.lease, lease.lowest)?;
        Ok(Reply::Changed(outcome))
    }

    fn forget_replies(&mut self, lease: LogPosition, lowest: u64) -> Result<(), CommandError> {
        let known = self.first_replies.remove(&lease);
        let from = known.unwrap_or_else(|| keys::pair(lease, 0));
        let to = keys::pair(lease, lowest);
        let old = self
            .tables
            .scan(Table::Sessions, &from, &to, FORGET_REPLIES)?;
        for (key, _) in &old {
            self.delete(Table::Sessions, key)?;
        }

        // The next scan can resume here, because requests below `lowest` are refused, so no reply
        // is ever added there.
        let last = old.into_iter().nth(FORGET_REPLIES - 1);
        self.first_replies
            .insert(lease, last.map_or(to, |(key, _)| key));
        Ok(())
    }

    pub(crate) fn open_lease(&mut self, holder: &str, known: u64) -> Result<Reply, CommandError> {
        if let Some(refusal) = self.refuse_old_gateway(holder)? {
            return Ok(refusal);
        }
        let row = LeaseRow {
            holder: holder.to_string(),
            low_watermark: known,
            renewed_ticks: self.cluster.ticks_ms,
            lowest: 0,
            renewal: 0,
        };
        self.put(Table::Leases, &keys::position(self.at), &row)?;
        Ok(Reply::Lease(self.at))
    }

    pub(crate) fn renew_lease(
        &mut self,
        id: LogPosition,
        renewal: &Renewal,
    ) -> Result<Reply, CommandError> {
        let Some(mut lease) = self.lease(id)? else {
            return Ok(Reply::LeaseGone);
        };
        if renewal.number <= lease.renewal {
            return Ok(Reply::Done);
        }
        if renewal.bodies.len() > MAX_NAMED_BODIES {
            return Ok(Reply::Refused(format!(
                "{} bodies are named; at most {MAX_NAMED_BODIES} may be",
                renewal.bodies.len()
            )));
        }
        self.name_reads(id, &renewal.bodies)?;

        let old_watermark = lease.low_watermark;
        lease.renewal = renewal.number;
        lease.low_watermark = lease.low_watermark.max(renewal.low_watermark);
        lease.lowest = lease.lowest.max(renewal.lowest);
        lease.renewed_ticks = self.cluster.ticks_ms;
        debug_assert!(
            lease.low_watermark >= old_watermark,
            "a low watermark must never fall"
        );
        self.put(Table::Leases, &keys::position(id), &lease)?;
        self.forget_replies(id, lease.lowest)?;
        Ok(Reply::Done)
    }

    pub(crate) fn expire_lease(
        &mut self,
        id: LogPosition,
        after_ms: u64,
    ) -> Result<Reply, CommandError> {
        match self.lease(id)? {
            Some(lease)
                if self.cluster.ticks_ms.saturating_sub(lease.renewed_ticks) >= after_ms =>
            {
                self.close_lease(id)
            }
            _ => Ok(Reply::Done),
        }
    }

    /// Removes a lease and its replies. The content that its gateway was still uploading goes to
    /// the trash, for garbage collection.
    pub(crate) fn close_lease(&mut self, id: LogPosition) -> Result<Reply, CommandError> {
        if self.lease(id)?.is_none() {
            return Ok(Reply::LeaseGone);
        }
        let prefix = keys::position(id);
        for (key, _) in machine::scan_prefix(&*self.tables, Table::Uploads, &prefix, usize::MAX)? {
            let upload =
                keys::parse_second(&key).ok_or_else(|| machine::damaged_key(Table::Uploads))?;
            let upload = LogPosition(upload);
            let body = self
                .body(upload)?
                .ok_or_else(|| contradiction(format!("upload {upload} has no body")))?;
            self.discard_building(id, upload, body)?;
        }

        for table in [Table::Sessions, Table::Reads] {
            for (key, _) in machine::scan_prefix(&*self.tables, table, &prefix, usize::MAX)? {
                self.delete(table, &key)?;
            }
        }

        self.delete(Table::Leases, &prefix)?;
        Ok(Reply::Done)
    }
}
