//! `kvfs compare`: lists what would be different for clients after a failover to another site.
//!
//! A *site* is one of two stores that replicate buckets to each other. The command reads each site
//! with the login that `kvfs login` has saved for it, and compares the results in this process. It
//! sends only reads, and no site learns anything about the other one.

mod buckets;
mod identities;
mod inventory;
mod policy;
mod protection;

use std::io::{self, Write};

use admin_api::endpoints::{CALLER, STATUS};
use anyhow::{Context, Result, ensure};
use clap::Args;
use domain::plural::{counted, counted_as};
use futures_util::future::try_join;
use serde::Serialize;

use self::inventory::{Difference, Inventory};
use self::protection::{Links, Unprotected};
use crate::errors::{NotEqual, WrongUsage};
use crate::output::Output;
use crate::output::terminal::OneLine;
use crate::session::{ClientOptions, Session, parse_store_name};

/// List the buckets, users, access keys and bucket settings that differ between two sites.
#[derive(Args)]
#[command(after_help = "\
The command changes nothing, and prints no secret. It also lists the buckets that no replication \
rule protects. It does not compare objects. To remove the differences, describe both sites in one \
file, and run `kvfs apply` at each of them.
The exit code is 0 if the sites are equal, and 10 if they differ or a replication rule fails. \
It is 12 if no difference was found, but something could not be read.
Example:
  kvfs login --store a https://a.example.org:9000
  kvfs login --store b https://b.example.org:9000
  kvfs compare a b")]
pub struct Compare {
    /// The name under which `kvfs login --store NAME` has saved one site.
    #[arg(value_parser = parse_store_name)]
    first: String,
    /// The name of the other site.
    #[arg(value_parser = parse_store_name)]
    second: String,
}

impl Compare {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let (first, second) = try_join(Site::read(&self.first), Site::read(&self.second)).await?;
        ensure!(
            first.links.address != second.links.address,
            WrongUsage(format!(
                "{} and {} have the same address; name two different sites",
                self.first, self.second
            ))
        );

        let report = Report::of(&first, &second);
        session.show(&report, |out, report| report.write(out))?;
        match report.result {
            Outcome::Equal => Ok(()),
            Outcome::Different => Err(NotEqual::Different.into()),
            Outcome::Incomplete => Err(NotEqual::Incomplete.into()),
        }
    }
}

/// All that was read from one site.
struct Site {
    account: String,
    /// `None` if the login may not read the status.
    cluster_id: Option<String>,
    /// The number of objects whose bytes are only in a store from which they move in.
    remote_objects: u64,
    inventory: Inventory,
    links: Links,
}

impl Site {
    async fn read(name: &str) -> Result<Self> {
        let options = ClientOptions {
            profile: Some(name.into()),
            ..ClientOptions::default()
        };
        let session = Session {
            store: &options,
            output: Output::Text,
            out: &mut io::sink(),
        };
        let site = Self::read_with(name, &session).await;
        site.with_context(|| format!("reading the site {name}"))
    }

    async fn read_with(name: &str, session: &Session<'_>) -> Result<Self> {
        let admin = session.gateway_admin()?;
        let caller = admin.fetch(&CALLER).await?;
        let mut inventory = Inventory::new(name);
        let names = buckets::read(session, &caller.account, &mut inventory).await?;
        identities::read(session, &caller.account, &mut inventory).await?;
        let links = Links::read(session, &caller, &names, &mut inventory).await?;

        // Only notes in the output need the status, so errors are ignored.
        let status = admin.fetch(&STATUS).await.ok();
        let moves = status.iter().flat_map(|status| &status.moves);
        let remote_objects = moves.map(|state| state.remote.count).sum();
        Ok(Self {
            account: caller.account,
            cluster_id: status.map(|status| status.cluster_id),
            remote_objects,
            inventory,
            links,
        })
    }
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Equal,
    Different,
    /// No difference was found, but something could not be read.
    Incomplete,
}

#[derive(Serialize)]
struct Report {
    first: String,
    second: String,
    result: Outcome,
    differences: Vec<Difference>,
    unprotected: Vec<Unprotected>,
    /// What should have been compared, but could not be read.
    unknown: Vec<String>,
    /// What the comparison leaves out by design.
    notes: Vec<String>,
}

impl Report {
    fn of(first: &Site, second: &Site) -> Self {
        let differences = inventory::differences(&first.inventory, &second.inventory);
        let unknown = [first.inventory.unknown(), second.inventory.unknown()].concat();
        let (unprotected, mut notes) = protection::judge(&first.links, &second.links);
        notes.extend(inventory::notes(&first.inventory, &second.inventory));
        for site in [first, second] {
            if site.remote_objects > 0 {
                notes.push(format!(
                    "at {}, {} only at the source of a move",
                    site.inventory.site,
                    counted_as(site.remote_objects, "object is", "objects are")
                ));
            }
        }
        if first.account != second.account {
            notes.push(format!(
                "the logins belong to different accounts, {} and {}",
                first.account, second.account
            ));
        }
        if first.cluster_id.is_some() && first.cluster_id == second.cluster_id {
            notes.push(
                "both sites have the same cluster id. Unless one was restored from a backup of \
                 the other, both logins lead to the same store"
                    .into(),
            );
        }

        let result = if count_differences(&differences, &unprotected) > 0 {
            Outcome::Different
        } else if unknown.is_empty() {
            Outcome::Equal
        } else {
            Outcome::Incomplete
        };
        Self {
            first: first.inventory.site.clone(),
            second: second.inventory.site.clone(),
            result,
            differences,
            unprotected,
            unknown,
            notes,
        }
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        for difference in &self.differences {
            self.write_difference(out, difference)?;
        }
        for Unprotected { bucket, reason, .. } in &self.unprotected {
            line(out, "unprotected", &format!("{bucket}: {reason}"))?;
        }
        for (label, texts) in [("unknown", &self.unknown), ("note", &self.notes)] {
            texts.iter().try_for_each(|text| line(out, label, text))?;
        }

        let sites = format!("{} and {}", self.first, self.second);
        let mut result = match self.result {
            Outcome::Equal => format!("{sites} have the same buckets, users, keys and settings"),
            Outcome::Different => {
                let count = counted(
                    count_differences(&self.differences, &self.unprotected),
                    "difference",
                );
                format!("{sites} have {count}")
            }
            Outcome::Incomplete => format!("{sites} are equal as far as they could be read"),
        };
        if !self.unprotected.is_empty() {
            let count = counted(self.unprotected.len(), "bucket");
            result += &format!(", and replication does not protect {count}");
        }
        line(out, "result", &result)
    }

    fn write_difference(&self, out: &mut dyn Write, difference: &Difference) -> io::Result<()> {
        let subject = format!("the {} {}", difference.kind.word(), difference.name);
        let sides = [
            (&self.first, &difference.first),
            (&self.second, &difference.second),
        ];
        if let Some(setting) = difference.setting {
            line(out, "different", &format!("`{setting}` of {subject}"))?;
        }
        for (site, values) in sides {
            match values {
                None => line(out, "missing", &format!("{site} lacks {subject}"))?,
                Some(_) if difference.setting.is_none() => {}
                Some(values) if values.is_empty() => line(out, "", &format!("  {site}: none"))?,
                Some(values) => {
                    for value in values {
                        line(out, "", &format!("  {site}: {value}"))?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Counts each failing rule as a difference, because its target lacks objects.
fn count_differences(differences: &[Difference], unprotected: &[Unprotected]) -> usize {
    differences.len()
        + unprotected
            .iter()
            .filter(|bucket| bucket.is_failing)
            .count()
}

fn line(out: &mut dyn Write, label: &str, text: &str) -> io::Result<()> {
    writeln!(out, "{label:<13}{}", OneLine(text))
}
