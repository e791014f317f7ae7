//! Levels: which features a version of kvfs knows.
//!
//! Old and new releases run side by side during an upgrade. A coordinator that cannot apply a
//! command must stop. A gateway that does not know a setting of a bucket would ignore it, and drop
//! it when it saves the other settings. So each such feature has a level, and can only be used once
//! all processes that it concerns support this level (see `docs/adr/121-format-rule.md`).
//!
//! A gateway needs a *lease* to commit, and states its level at the end of the lease's name: `edge
//! (level 4)`.
//!
//! This file lists the levels that some code compares with, in order.

/// The highest level that this version knows. A new command raises it. So does a change of what an
/// existing command does, and a feature that older gateways would ignore.
pub const LEVEL: u32 = 21;

/// The level of the oldest release that may run beside this one. The leader records it before it
/// does any other work, and a gateway waits for that, so both can rely on all features up to this
/// level. The state machine cannot, because it also replays the entries of older logs.
pub const MINIMUM_LEVEL: u32 = 20;

/// The rule for upgrades, for messages about a running process below [`MINIMUM_LEVEL`].
pub const UPGRADE_RULE: &str =
    "From 0.9, upgrade one server at a time; from anything older, stop all servers first";

/// The level that every version with this record format knows.
pub const LOWEST_LEVEL: u32 = 1;

/// From this level on, buckets have settings, [versions](crate::version) and multipart uploads.
pub const VERSIONS_LEVEL: u32 = 2;

/// From this level on, coordinators keep [events](crate::event).
pub const EVENTS_LEVEL: u32 = 3;

/// From this level on, the level is raised by `Command::RaiseLevelTo`, which names the new level,
/// and gateways state their levels in their leases.
pub const NAMED_LEVEL: u32 = 4;

/// From this level on, the state machine itself enforces Object Lock, default retentions and the
/// maximum object size, and refuses a part that consists of parts. It also knows [guarded
/// changes](crate::change::guarded), which fail if the bucket's settings have changed.
pub const ENFORCING_LEVEL: u32 = 4;

/// From this level on, objects can be [encrypted](crate::encryption), and there is a table for
/// [configuration](crate::config). Gateways need it too, as soon as either is used.
pub const ENCRYPTION_LEVEL: u32 = 5;

/// From this level on, the state machine counts the [usage](crate::usage) of each bucket and the
/// buckets of each account. Gateways need it too, as soon as a bucket has a quota.
pub const USAGE_LEVEL: u32 = 6;

/// From this level on, the [configuration](crate::config) holds identities. Gateways need it too,
/// as soon as there is one.
pub const IDENTITY_LEVEL: u32 = 6;

/// From this level on, rows have a more compact form, [backups](crate::backup) include the log, the
/// changed nodes are recorded to speed up rebalancing, and existing objects can be
/// [rewritten](crate::change::rewrite) with another redundancy.
pub const SCALE_LEVEL: u32 = 7;

/// From this level on, a bucket can have a [feed](crate::feed), which lists its changes. Gateways
/// need it too, as soon as there is a feed or a webhook.
pub const FEED_LEVEL: u32 = 8;

/// From this level on, a put [falls back](crate::fallback) to copies while it cannot write stripes.
pub const FALLBACK_LEVEL: u32 = 9;

/// From this level on, lookups and commits carry the [version of the access
/// keys](crate::keys_version) that the gateway has cached.
pub const KEYED_LEVEL: u32 = 9;

/// From this level on, a running restore of a bucket keeps the changes that it needs in the
/// bucket's [history](crate::feed) from expiring, and a history can have a limit in bytes.
pub const HISTORY_LEVEL: u32 = 10;

/// From this level on, an event is recorded for each change of the [configuration](crate::config),
/// for a rewrite, and for a new limit on the number of buckets.
pub const SETTING_EVENTS_LEVEL: u32 = 11;

/// From this level on, one caller or account can no longer use up the limited number of webhooks
/// and mirrors, but only a fair share of it.
pub const CURSOR_SHARES_LEVEL: u32 = 11;

/// From this level on, the restore of a bucket does not replace a noncurrent version with the id
/// `null`.
pub const KEPT_NULL_LEVEL: u32 = 11;

/// From this level on, [tombstones of names](crate::tombstones) are recorded, so that a reused name
/// does not inherit sessions or permissions. Gateways need this level too, as soon as there is a
/// tombstone.
pub const BOUND_LEVEL: u32 = 12;

/// From this level on, a quota also limits delete markers and unfinished uploads.
pub const MARKER_QUOTA_LEVEL: u32 = 12;

/// From this level on, gateways know further condition keys, lifecycle rules, checksums and
/// settings of OIDC providers. They need it as soon as one of these is stored.
pub const FURTHER_S3_LEVEL: u32 = 12;

/// From this level on, an imported version can [keep its time](crate::change::dated).
pub const DATED_LEVEL: u32 = 13;

/// From this level on, the [id of an account's key](crate::secret::is_access_key_id) can be a mail
/// address or base64.
pub const KEY_ID_LEVEL: u32 = 13;

/// From this level on, an event can name the author of a change, and new buckets can get a
/// [history by default](crate::config::DEFAULT_HISTORY).
pub const AUTHOR_LEVEL: u32 = 14;

/// From this level on, events about identities and administration have their own
/// [retention](crate::event::Retention).
pub const RETENTION_LEVEL: u32 = 15;

/// From this level on, single tokens of the console can be revoked. Gateways need this level as
/// soon as a token is revoked.
pub const SIGN_OUT_LEVEL: u32 = 15;

/// From this level on, Raft members compare their rows in ranges, the last trial restore of a
/// backup is recorded, and only one gateway applies the lifecycle rules.
pub const PASSES_LEVEL: u32 = 15;

/// From this level on, a store can choose its [redundancy](crate::redundancy). Gateways need it as
/// soon as it has that setting.
pub const REDUNDANCY_LEVEL: u32 = 15;

/// From this level on, a bucket can be forked, which copies it without copying data. Gateways need
/// this level as soon as there is a fork.
pub const FORK_LEVEL: u32 = 15;

/// From this level on, no [move](crate::repair) of a file makes the data survive fewer failures,
/// records store [how many disks may fail](crate::chunk_health::Spread), and the redundancy of a
/// store can be a fixed erasure code.
pub const SPREAD_LEVEL: u32 = 16;

/// From this level on, another site can pull a backup of the whole store.
pub const OFFSITE_LEVEL: u32 = 16;

/// From this level on, [placement](crate::placement::topology) spreads the replicas over the
/// failure domains first, and prefers a storage class only where that costs no protection.
pub const DOMAINS_FIRST_LEVEL: u32 = 17;

/// From this level on, the store keeps a [record](crate::offsite::TargetRecord) of the target of
/// each backup.
pub const TARGET_RECORD_LEVEL: u32 = 17;

/// From this level on, a bucket can number its versions with a [hybrid logical
/// clock](crate::version::number), and store the versions of another site. Gateways need it as soon
/// as one bucket does.
pub const REPLICA_LEVEL: u32 = 18;
/// From this level on, a bucket can have [replication rules](crate::feed::replication). Gateways
/// need it as soon as the store has a target for such rules.
pub const REPLICATION_LEVEL: u32 = 18;
/// From this level on, objects can be [compressed](crate::compression). Gateways need it as soon as
/// the store or a bucket has that setting.
pub const COMPRESSION_LEVEL: u32 = 18;

/// From this level on, replication remembers removed versions, tells lifecycle deletes from the
/// deletes of clients, replaces lost content with that of another site, and can connect all buckets
/// of two sites.
pub const SITES_LEVEL: u32 = 19;
/// From this level on, a [rewrite](crate::change::rewrite) can compress existing objects. Gateways
/// need it as soon as one does, because an older gateway would finish it without compressing.
pub const COMPRESSING_REWRITE_LEVEL: u32 = 19;

/// From this level on, a single command removes a bucket with its multipart uploads, enables or
/// disables an access key, or copies an object onto itself with its tags. At lower levels, a
/// concurrent change can come between the steps of each.
pub const ATOMIC_LEVEL: u32 = 20;

/// From this level on, a store tells other sites that it can store the delete markers of their
/// lifecycle rules as expiries. An older gateway would pass such a marker on like that of a client.
pub const SENT_EXPIRY_LEVEL: u32 = 20;

/// From this level on, the [id of the root key](crate::secret::is_root_key_id) can have symbols.
pub const ROOT_KEY_ID_LEVEL: u32 = 20;

/// From this level on, a bucket records which other sites send changes to it.
pub const SENDERS_LEVEL: u32 = 20;

/// From this level on, a [hold on deletes](crate::hold) is stored with its cause as a value, and no
/// longer as a sentence. Gateways do not need this level.
pub const TYPED_HOLD_LEVEL: u32 = 21;

/// From this level on, puts, commands and rows have numbered optional fields, and changes record
/// their [author](crate::author). Gateways below this level keep working, and record none.
pub const OPTIONS_LEVEL: u32 = 21;

/// From this level on, a bucket can [move in](crate::moving) from another store, and its versions
/// can have remote bodies. Gateways need this level as soon as a move begins.
pub const MOVING_LEVEL: u32 = 21;

/// The longest name of a lease's holder, in characters, including its level.
pub const MAX_HOLDER_CHARS: usize = 128;

/// Returns the name under which this version opens a lease. A long `name` is cut, so that the level
/// always fits.
pub fn holder(name: &str) -> String {
    let level = format!(" (level {LEVEL})");
    let name = name.chars().take(MAX_HOLDER_CHARS - level.len());
    name.chain(level.chars()).collect()
}

/// Splits the holder of a lease into its name and its level. A holder that states no level has the
/// lowest.
pub fn split_holder(holder: &str) -> (&str, u32) {
    let stated = || {
        let (name, level) = holder.strip_suffix(')')?.rsplit_once(" (level ")?;
        Some((name, level.parse().ok()?))
    };
    stated().unwrap_or((holder, LOWEST_LEVEL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_state_their_level() {
        #[rustfmt::skip]
        let cases = [
            ("edge",                       ("edge", LOWEST_LEVEL)),
            ("edge (level 12)",            ("edge", 12)),
            ("edge (level 9) (level 4)",   ("edge (level 9)", 4)),
            ("edge (level four)",          ("edge (level four)", LOWEST_LEVEL)),
            ("edge (level 4",              ("edge (level 4", LOWEST_LEVEL)),
        ];
        for (text, expected) in cases {
            assert_eq!(split_holder(text), expected);
        }
        assert_eq!(split_holder(&holder("edge")), ("edge", LEVEL));
    }

    #[test]
    fn a_long_name_keeps_its_level() {
        let long = holder(&"ä".repeat(500));
        assert_eq!(long.chars().count(), MAX_HOLDER_CHARS);
        assert_eq!(split_holder(&long).1, LEVEL);
    }
}
