//! `kvfs ls` as a search: the newest objects against a plain listing, and a search by tag against
//! `mc find --tags` on MinIO. All objects are empty, because a search reads no data.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use client::s3::{S3, S3Path};
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::report::{at_most, goal, number};
use harness::{Machine, ROOT_PASSWORD, ROOT_USER, eventually_within, free_port};
use http::{HeaderMap, HeaderValue, Method};
use needs::Need;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::cost::peak_mib;
use super::kept::{self, each_once, endpoint, limit};
use super::load::{BUCKET, Load, Operation, key};
use super::options::{chosen, count};
use crate::speed::{RUNS, median};

/// One of so many objects has the tag that is searched.
const DRAFT_EVERY: u64 = 100;

/// The limit for the memory of a search. It is far below the size of a million names.
const MAX_MIB: u64 = 64;

/// The user and also the password of MinIO.
const MINIO_KEY: &str = "benchmark";

/// Fills the stores unless an earlier run has, and measures the phases in `BENCH_PHASES`.
pub async fn run() -> Result<()> {
    let objects = count("KVFS_OBJECTS", 1_000_000)?;
    let phases = chosen("BENCH_PHASES", &["fill", "newest", "tags"])?;
    if phases.contains(&"fill") || phases.contains(&"newest") {
        let mut store = Kvfs::filled("empty", objects, async |machine| {
            let puts = each_once(Operation::Put, 0..objects, 256);
            let puts = Load { size: 0, ..puts };
            puts.run(&endpoint(machine)).await.map(drop)
        })
        .await?;
        if phases.contains(&"newest") {
            newest(&mut store, objects).await?;
        }
    }
    if phases.contains(&"fill") || phases.contains(&"tags") {
        tags(objects / 10, phases.contains(&"tags")).await?;
    }
    goal("objects", objects, "stored", true);
    Ok(())
}

/// A server with a filled store.
struct Kvfs {
    machine: Machine,
    /// The home directory of the commands. It also has the store, unless `BENCH_STORES` is set.
    temporary: TempDir,
}

/// The time, the peak memory and the lines of a command.
struct Measured {
    seconds: f64,
    mib: u64,
    lines: Vec<String>,
}

impl Kvfs {
    /// Returns a server that is off. `fill` runs only if no earlier run has completed it.
    async fn filled(
        name: &str,
        objects: u64,
        fill: impl AsyncFnOnce(&Machine) -> Result<()>,
    ) -> Result<Self> {
        let (home, temporary) = kept::home(&format!("search-{name}-{objects}"))?;
        let machines = || {
            let mut machines = kept::machines(&home, 1, 1)?;
            machines[0].set("KVFS_NODE_BACKUPS", "0s");
            anyhow::Ok(machines)
        };
        if !home.join("filled").exists() {
            let mut machines = machines()?;
            machines[0].set("KVFS_TABLE_CACHE_BYTES", &(1u64 << 30).to_string());
            kept::start_to_fill(&home, &mut machines).await?;
            fill(&machines[0]).await?;
            kept::stop(&mut machines[0]).await;
            File::create(home.join("filled"))?;
        }
        let machine = machines()?.remove(0);
        Ok(Self { machine, temporary })
    }

    /// Starts the server, and signs in.
    async fn start(&mut self) -> Result<()> {
        self.machine.start().await?;
        let url = format!("http://{}", self.machine.address);
        let line = format!("login {url} --id {ROOT_USER} --secret-env SECRET");
        let mut login = command(&self.machine.binary, &line, self.temporary.path());
        let output = login.env("SECRET", ROOT_PASSWORD).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }

    /// Runs `kvfs ls`. It uses S3 after a login, and the native API in the server's directory.
    async fn ls(&self, api: &str, flags: &str) -> Result<Measured> {
        let home = match api {
            "S3" => self.temporary.path(),
            _ => &self.machine.dir,
        };
        let line = format!("ls {} {flags}", &BUCKET[1..]);
        measure(command(&self.machine.binary, &line, home)).await
    }
}

async fn newest(store: &mut Kvfs, objects: u64) -> Result<()> {
    store.start().await?;
    for api in ["S3", "native API"] {
        // This listing also fills the caches. Each line ends with a time and a key.
        let all = store.ls(api, "--long").await?.lines;
        ensure!(all.len() as u64 == objects, "{} are listed", all.len());
        let mut expected: Vec<_> = all.iter().map(|line| line.split_whitespace()).collect();
        expected.sort_by_cached_key(|words| std::cmp::Reverse(words.clone().nth_back(1)));
        let expected = expected.iter_mut().filter_map(|words| words.next_back());
        let expected: Vec<_> = expected.take(10).collect();

        let mut plain = Vec::new();
        let mut sorted = Vec::new();
        let mut mib = 0;
        for _ in 0..count("BENCH_RUNS", RUNS as u64)? {
            plain.push(store.ls(api, "").await?.seconds);
            let found = store.ls(api, "--sort newest --limit 10").await?;
            ensure!(found.lines == expected, "found {:?}", found.lines);
            sorted.push(found.seconds);
            mib = mib.max(found.mib);
        }

        let plain = median(&mut plain);
        let sorted = median(&mut sorted);
        let ratio = sorted / plain;
        goal(
            &format!("{api}: the newest ten of {objects}"),
            format!("{sorted:.2} s, {ratio:.2} times the plain listing ({plain:.2} s)"),
            "at most 1.3",
            ratio <= 1.3,
        );
        at_most(&format!("{api}: peak memory"), mib, MAX_MIB, "MiB")?;
    }
    kept::stop(&mut store.machine).await;
    Ok(())
}

/// Fills both stores with tagged objects. If `is_measured` is set, searches one after the other.
async fn tags(objects: u64, is_measured: bool) -> Result<()> {
    let missing = ["minio", "mc"].map(|program| Need::Program(program).missing());
    if let Some(why) = missing.into_iter().flatten().next() {
        number("the search by tag is skipped", why);
        return Ok(());
    }
    let fill = async |machine: &Machine| put_tagged(&machine.s3(), objects).await;
    let mut store = Kvfs::filled("tagged", objects, fill).await?;
    let (home, _temporary) = kept::home(&format!("search-minio-{objects}"))?;
    if !home.join("filled").exists() {
        let (mut minio, address) = start_minio(&home).await?;
        let mut client = Machine::new(store.temporary.path(), "client", 0)?;
        client.address = address;
        put_tagged(&client.s3_with(MINIO_KEY, MINIO_KEY), objects).await?;
        minio.kill().await?;
        File::create(home.join("filled"))?;
    }
    if !is_measured {
        return Ok(());
    }

    let drafts = (0..objects).filter(|object| object % DRAFT_EVERY == 0);
    let mut expected: Vec<_> = drafts.map(|object| key(0, object)).collect();
    expected.sort();

    store.start().await?;
    let search = async || store.ls("S3", "--tag state=draft").await;
    let own = repeat("kvfs ls --tag", &expected, search).await?;
    kept::stop(&mut store.machine).await;

    let (mut minio, address) = start_minio(&home).await?;
    let line = format!("find store{BUCKET} --tags state=^draft$");
    let search = async || {
        let mut found = measure(mc(&line, &address, &home)).await?;
        for line in &mut found.lines {
            *line = line.replacen(&format!("store{BUCKET}/"), "", 1);
        }
        Ok(found)
    };
    let other = repeat("mc find --tags on MinIO", &expected, search).await?;
    minio.kill().await?;
    number(
        &format!("a search by tag in {objects} objects"),
        format!("{:.3} times the time of MinIO", own / other),
    );
    Ok(())
}

async fn put_tagged(client: &S3, objects: u64) -> Result<()> {
    let put = async |object: u64| {
        let tags = match object % DRAFT_EVERY {
            0 => "state=draft&team=web",
            _ => "state=final&team=web",
        };
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-tagging", HeaderValue::from_static(tags));
        let key = key(0, object);
        let path = S3Path {
            bucket: &BUCKET[1..],
            key: key.as_bytes(),
            query: &[],
        };
        client.send_request(Method::PUT, path, headers, "").await?;
        anyhow::Ok(())
    };
    let puts = stream::iter(0..objects).map(&put);
    puts.buffer_unordered(32).try_collect().await
}

/// Starts MinIO, creates its bucket if necessary, and returns the process and its address.
async fn start_minio(home: &Path) -> Result<(Child, String)> {
    let address = format!("127.0.0.1:{}", free_port()?);
    let line = format!("server --quiet --address {address} drive");
    let process = command("minio", &line, home)
        .env("MINIO_ROOT_USER", MINIO_KEY)
        .env("MINIO_ROOT_PASSWORD", MINIO_KEY)
        .env("MINIO_UPDATE", "off")
        .env("MINIO_BROWSER", "off")
        .env("MINIO_CALLHOME_ENABLE", "off")
        .stdout(Stdio::null())
        .spawn()?;
    let line = format!("mb --ignore-existing store{BUCKET}");
    eventually_within(limit()?, "MinIO has the bucket", || async {
        let output = mc(&line, &address, home).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
    .await?;
    Ok((process, address))
}

/// Runs a search several times after one run that fills the caches. Checks each result, and returns
/// the median of the seconds.
async fn repeat(
    name: &str,
    expected: &[String],
    search: impl AsyncFn() -> Result<Measured>,
) -> Result<f64> {
    let mut times = Vec::new();
    let mut mib = 0;
    for _ in 0..=count("BENCH_RUNS", RUNS as u64)? {
        let found = search().await?;
        ensure!(found.lines == expected, "{name} has found other objects");
        times.push(found.seconds);
        mib = mib.max(found.mib);
    }
    let seconds = median(&mut times[1..]);
    let matches = expected.len();
    number(
        name,
        format!("{seconds:.2} s, {mib} MiB, {matches} matches"),
    );
    Ok(seconds)
}

fn mc(line: &str, address: &str, home: &Path) -> Command {
    let mut command = command("mc", line, home);
    let url = format!("http://{MINIO_KEY}:{MINIO_KEY}@{address}");
    command.env("MC_HOST_store", url).env("MC_UPDATE", "off");
    command
}

/// Returns a command whose arguments are the words of `line`.
fn command(program: impl Into<PathBuf>, line: &str, home: &Path) -> Command {
    let mut command = Command::new(program.into());
    command
        .args(line.split_whitespace())
        .current_dir(home)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", home)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .kill_on_drop(true);
    command
}

async fn measure(mut command: Command) -> Result<Measured> {
    let output = tempfile::NamedTempFile::new()?;
    command.stdout(output.reopen()?);
    let begun = Instant::now();
    let mib = peak_mib(&mut command).await;
    let seconds = begun.elapsed().as_secs_f64();
    let mib = mib.with_context(|| format!("{:?}", command.as_std().get_args()))?;
    let text = std::fs::read_to_string(output.path())?;
    let lines = text.lines().map(String::from).collect();
    Ok(Measured {
        seconds,
        mib,
        lines,
    })
}
