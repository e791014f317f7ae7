//! Reads the settings that `mc admin config set` has stored on MinIO's drives.

use anyhow::Result;
use serde_json::Value;

use crate::notify::{BRIDGED, Declared, Kind, Settings, bridge_advice};
use crate::volume::Volume;

/// The names of MinIO's settings that hold the address of another service. A subsystem is in use if
/// one of them has a value.
#[rustfmt::skip]
const ADDRESSES: [&str; 10] = [
    "endpoint", "url", "config_url", "server_addr", "brokers", "broker", "address",
    "connection_string", "dsn_string", "nsqd_address",
];

/// The settings that are in use.
#[derive(Default)]
pub(super) struct Config {
    /// The webhooks and brokers that kvfs can use.
    pub targets: Vec<Declared>,
    pub left_behind: Vec<String>,
}

impl Config {
    pub fn read(volume: &Volume) -> Result<Self> {
        let mut config = Self::default();
        let stored = volume.own_json("config/config.json")?.unwrap_or_default();
        for (subsystem, entries) in stored.as_object().into_iter().flatten() {
            for (id, pairs) in entries.as_object().into_iter().flatten() {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
                let pairs = pairs.as_array().into_iter().flatten();
                let settings = pairs.map(|pair| (text(&pair["key"]), text(&pair["value"])));
                config.add(subsystem, id, settings.collect());
            }
        }
        Ok(config)
    }

    fn add(&mut self, subsystem: &str, id: &str, settings: Settings) {
        let value = |name: &str| settings.get(name).map_or("", String::as_str);
        let mut leave = |text: &str| self.left_behind.push(format!("the setting {text}"));
        if !["", "*"].contains(&value("cors_allow_origin")) {
            leave("api cors_allow_origin: set KVFS_CORS_ORIGINS");
        }
        if value("enable") == "off" || ADDRESSES.iter().all(|key| value(key).is_empty()) {
            return;
        }
        let bridged = subsystem.strip_prefix("notify_");
        if let Some(kind) = Kind::of_subsystem(subsystem) {
            match Declared::new(kind, id, settings) {
                Ok(target) => self.targets.push(target),
                Err(refusal) => leave(&format!("{subsystem}:{id}: {refusal}")),
            }
        } else if let Some(kind) = bridged.filter(|kind| BRIDGED.contains(kind)) {
            leave(&format!("{subsystem}:{id}: {}", bridge_advice(kind, id)));
        } else {
            leave(&format!("{subsystem}:{id}"));
        }
    }
}
