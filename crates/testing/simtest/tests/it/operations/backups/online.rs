//! `kvfs cluster recover --from`, which restores a backup into running servers.

mod events;
mod files;
mod guards;
mod kills;
mod long_waits;
mod secrets;

use std::sync::Arc;

use admin_api::AdminErrorKind;
use anyhow::Result;
use bootstrap::Secret;
use client::{HttpAdmin, NativeError};
use recovery::command::{Outcome, Report};

use super::backed_up::{
    BackedUp, CHANGED_KEYS, Moment, Recover, generation, get, kind_of, observe,
};
use super::*;
