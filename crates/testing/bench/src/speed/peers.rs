//! Compares kvfs with MinIO, SeaweedFS and Garage, if `minio`, `weed` and `garage` are in `PATH`.
//!
//! One load generator sends S3 requests to all of them. Each run starts a new store. The stores
//! take turns, every second round in reverse order, and the median of a store's runs counts.
//! `BENCH_RUNS` and `BENCH_SECONDS` change the number of rounds and the time for a row.
//! `BENCH_ROWS` selects variants of [`Row`], and `BENCH_PEERS` those of [`Program`].
//! `BENCH_DATA` selects the [`content`] of the objects.

mod aged;
pub mod backup;
pub mod clients;
pub mod compression;
mod connection;
mod content;
mod cost;
pub mod counts;
pub mod full_disks;
mod hard_disk;
mod jobs;
mod kept;
pub mod limits;
mod load;
pub mod log_replicas;
mod long_link;
pub mod millions;
mod options;
pub mod replication;
mod rows;
pub mod search;
pub mod six_disks;
pub mod sizes;
mod stores;
pub mod stripes;

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::Result;
use harness::report::{goal, number};
use harness::scenario::block_on;

use self::rows::Row;
use self::stores::Program;
use super::{RUNS, median};

pub use self::stores::Setup;

/// The measured value of each run, by row and program.
type Runs = BTreeMap<Row, BTreeMap<Program, Vec<f64>>>;

/// The median of each program in one row of the table.
type Medians = BTreeMap<Program, f64>;

/// Runs a benchmark again in a network namespace, where loopback also has [`stores::OTHER_HOST`].
/// The benchmark gets its own mount and PID namespaces too, so no mount or process outlasts it,
/// even if it is killed.
pub fn with_own_network(name: &str, inside: impl FnOnce() -> Result<()>) -> Result<()> {
    const IS_INSIDE: &str = "BENCH_HAS_OWN_NETWORK";
    if std::env::var_os(IS_INSIDE).is_some() {
        return inside();
    }
    let script = format!(
        "ip link set lo up && ip address add {}/32 dev lo && \"$0\" speed::{name}; exit $?",
        stores::OTHER_HOST
    );
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare"])
        .args(["--pid", "--kill-child", "--mount-proc"])
        .args(["--net", "sh", "-c", &script])
        .arg(std::env::current_exe()?)
        .env(IS_INSIDE, "1")
        .status()?;
    goal("the goals above", status, "all are met", status.success());
    Ok(())
}

/// Measures all stores in a set-up, and prints a table and the goals.
pub async fn compare(setup: Setup) -> Result<()> {
    let others = [&Program::PEERS[..], &[Program::Bare, Program::LastRelease]].concat();
    compare_rows(setup, &Row::requests(setup), &others).await
}

/// Compares the stores with the jobs of real programs, like [`compare`].
pub fn compare_jobs() -> Result<()> {
    let mut rows = vec![Row::Backup, Row::Restore];
    // Debian has no pyarrow, so this is the Python in `PATH`, which can be a virtual environment.
    let probe = Command::new("python3")
        .args(["-Ic", "import pyarrow"])
        .output();
    if probe.is_ok_and(|output| output.status.success()) {
        rows.push(Row::Scan);
    } else {
        number("the scan is skipped", "needs pyarrow for `python3`");
    }

    if options::count("BENCH_SERVERS", 1)? == 1 {
        return block_on(compare_rows(Setup::One, &rows, &Program::PEERS));
    }
    with_own_network("jobs", || {
        block_on(compare_rows(Setup::Three, &rows, &Program::PEERS))
    })
}

async fn compare_rows(setup: Setup, rows: &[Row], others: &[Program]) -> Result<()> {
    if let Ok(source) = std::env::var("BENCH_DATA") {
        content::choose(&source)?;
    }
    for (row, medians) in measure_rows(setup, rows, others).await? {
        state_goal(row, setup, &medians);
    }
    Ok(())
}

/// Measures kvfs and the other programs in turns, prints the tables, and returns the medians.
async fn measure_rows(
    setup: Setup,
    rows: &[Row],
    others: &[Program],
) -> Result<Vec<(Row, Medians)>> {
    let rows = options::chosen("BENCH_ROWS", rows)?;
    let mut programs = vec![Program::Kvfs];
    programs.extend(options::chosen("BENCH_PEERS", others)?);
    programs.retain(|program| {
        let missing = program.missing(setup);
        missing.inspect(|why| number(program.name(), why)).is_none()
    });

    let runs = std::env::var("BENCH_RUNS").ok();
    let mut tables: [Runs; 2] = Default::default();
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    let mut order = programs.clone();
    for _ in 0..runs.and_then(|text| text.parse().ok()).unwrap_or(RUNS) {
        for &program in &order {
            let measured = rows::measure(program, setup, &rows).await?;
            for (table, values) in tables.iter_mut().zip(measured) {
                for (row, value) in values {
                    table
                        .entry(row)
                        .or_default()
                        .entry(program)
                        .or_default()
                        .push(value);
                }
            }
        }
        if rows.contains(&Row::ColdGet) {
            let (write, read) = tokio::task::spawn_blocking(super::disk::bare_rates).await??;
            writes.push(write);
            reads.push(read);
        }
        order.reverse();
    }

    let [values, costs] = tables;
    if !costs.is_empty() {
        print_table(&programs, costs, Some("processor s/GiB"));
    }
    let table = print_table(&programs, values, None);
    if !writes.is_empty() {
        number("the bare disk writes, MiB/s", median(&mut writes).round());
        number("the bare disk reads, MiB/s", median(&mut reads).round());
    }
    Ok(table)
}

/// Prints the medians, and returns them. If `other_unit` is given, it is printed instead of each
/// row's own unit.
fn print_table(
    programs: &[Program],
    values: Runs,
    other_unit: Option<&str>,
) -> Vec<(Row, Medians)> {
    let names: Vec<_> = programs.iter().map(|program| program.name()).collect();
    println!(
        "\n| | {} |\n|---|{}",
        names.join(" | "),
        "--:|".repeat(names.len())
    );
    let mut table = Vec::new();
    for (row, runs) in values {
        let medians = runs
            .into_iter()
            .map(|(program, mut runs)| (program, median(&mut runs)));
        let (medians, (name, unit, _)) = (Medians::from_iter(medians), row.about());
        let (unit, digits) = other_unit.map_or((unit, 0), |unit| (unit, 2));
        println!("| {name}, {unit} | {} |", cells(programs, &medians, digits));
        table.push((row, medians));
    }
    println!();
    table
}

/// Returns the cells of one row, in the order of the table's heading.
fn cells(programs: &[Program], medians: &Medians, digits: usize) -> String {
    let cell = |program| match medians.get(program) {
        Some(median) => format!("{median:.digits$}"),
        None => String::new(),
    };
    Vec::from_iter(programs.iter().map(cell)).join(" | ")
}

fn state_goal(row: Row, setup: Setup, medians: &Medians) {
    let (name, unit, goals) = row.about();
    let own = medians[&Program::Kvfs];
    let wanted = match setup {
        Setup::One | Setup::Tls => goals[0],
        Setup::Three => goals[1],
        Setup::SixDisks if row == Row::LargePut => 2.0,
        // Only kvfs uses TLS between its servers in this set-up.
        Setup::Coded if row == Row::LargePut => 1.25,
        Setup::Coded if row == Row::Stream => 1.1,
        Setup::Coded if row == Row::LargeGet => 1.2,
        Setup::SixDisks | Setup::Coded => 1.0,
        Setup::CodedTls if row == Row::LargePut => 1.6,
        Setup::CodedPlain | Setup::CodedTls => 1.2,
    };
    if row == Row::Memory {
        let most = format!("at most {wanted}");
        return goal(name, format!("{own:.0} {unit}"), most, own <= wanted);
    }
    let Some((peer, ratio)) = ratio_to_best(row, setup, medians) else {
        return;
    };
    let value = format!("{ratio:.2} times {}", peer.name());
    let wanted = if setup == Setup::Tls {
        wanted.min(1.0)
    } else {
        wanted
    };
    if row.is_cost() {
        goal(name, value, format!("at most {wanted}"), ratio <= wanted);
    } else {
        goal(name, value, format!("at least {wanted}"), ratio >= wanted);
    }
}

/// Returns the best of the other stores in a row, and the ratio of kvfs's value to that store's.
/// With three copies, large puts are not compared with MinIO, because its erasure coding writes
/// fewer bytes.
fn ratio_to_best(row: Row, setup: Setup, medians: &Medians) -> Option<(Program, f64)> {
    let is_large_write = matches!(row, Row::LargePut | Row::Stream | Row::Upload);
    let value = |program: Program| {
        let writes_less = program == Program::Minio && setup == Setup::Three;
        medians
            .get(&program)
            .filter(|_| !(is_large_write && writes_less))
    };
    let own = value(Program::Kvfs)?;
    let ratios = Program::PEERS
        .into_iter()
        .filter_map(|peer| Some((peer, own / value(peer)?)));
    let by_ratio = |one: &(Program, f64), other: &(Program, f64)| one.1.total_cmp(&other.1);
    if row.is_cost() {
        ratios.max_by(by_ratio)
    } else {
        ratios.min_by(by_ratio)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_follow_the_order_of_the_heading() {
        use Program::{Garage, Kvfs, LastRelease, Minio};
        let medians = Medians::from([(Kvfs, 1.0), (Minio, 2.0), (LastRelease, 3.0)]);
        let programs = [Kvfs, Minio, Garage, LastRelease];
        assert_eq!(cells(&programs, &medians, 0), "1 | 2 |  | 3");
    }

    #[test]
    fn ratio_is_to_the_best_peer_and_never_to_the_bare_server() {
        use Program::{Bare, Garage, Kvfs, Minio};
        let medians = Medians::from([(Kvfs, 100.0), (Minio, 50.0), (Garage, 40.0), (Bare, 999.0)]);
        let ratio = |row, setup| ratio_to_best(row, setup, &medians);
        assert_eq!(ratio(Row::Get, Setup::Three), Some((Minio, 2.0)));
        assert_eq!(ratio(Row::Percentile, Setup::One), Some((Garage, 2.5)));
        assert_eq!(ratio(Row::LargePut, Setup::One), Some((Minio, 2.0)));
        assert_eq!(ratio(Row::LargePut, Setup::Coded), Some((Minio, 2.0)));
        assert_eq!(ratio(Row::LargePut, Setup::Three), Some((Garage, 2.5)));
        let alone = Medians::from([(Kvfs, 100.0), (Bare, 999.0)]);
        assert_eq!(ratio_to_best(Row::Get, Setup::One, &alone), None);
    }
}
