//! S3: conformance, real clients, transfers, identities, lists, and an upgrade without downtime.

mod applications;
mod clients;
mod conformance;
mod delivery;
mod encryption;
mod events;
mod first_minute;
mod history;
mod identities;
mod imports;
mod lists;
mod minio;
mod mirrors;
mod real_brokers;
mod responses;
mod sdks;
mod upgrade;
mod upgraded_sites;
