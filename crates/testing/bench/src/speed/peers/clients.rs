//! Times the features of a cluster through the programs that users call, beside MinIO.
//!
//! Each program has its default settings. The commands of kvfs are compared with those of `mc` on
//! MinIO. Each upload has new random content, so deduplication helps no store.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::binary;
use harness::report::goal;
use testkit::entropy::{random_bytes, split_mix};

use super::options::{chosen, count};
use super::rows::until_ready;
use super::stores::{Program, Setup, Store};
use crate::speed::{RUNS, median};

/// The name of each input, with its number of files and their longest length. The lengths are not
/// round, so that they match no buffer.
const INPUTS: [(&str, u64, u64); 2] = [("small", 150, 190_001), ("large", 1, 100_000_007)];

/// The commands of a program. `FROM` and `TO` stand for a bucket with a folder, and `DIR` for a
/// local directory.
struct Client {
    program: &'static str,
    upload: &'static str,
    sync: &'static str,
    download: &'static str,
    copy: &'static str,
    delete: &'static str,
    /// Features that only this program offers.
    further: &'static [(&'static str, &'static str)],
}

const CLIENTS: [Client; 4] = [
    Client {
        program: "aws",
        upload: "s3 cp --quiet --recursive DIR s3://TO",
        sync: "s3 sync --quiet DIR s3://TO",
        download: "s3 cp --quiet --recursive s3://FROM DIR",
        copy: "s3 cp --quiet --recursive s3://FROM s3://TO",
        delete: "s3 rm --quiet --recursive s3://FROM",
        further: &[(
            "upload with a SHA-256 checksum",
            "s3 cp --quiet --recursive --checksum-algorithm SHA256 DIR s3://TO",
        )],
    },
    Client {
        program: "rclone",
        upload: "copy DIR store:TO",
        sync: "sync DIR store:TO",
        download: "copy store:FROM DIR",
        copy: "copy store:FROM store:TO",
        delete: "delete store:FROM",
        further: &[("range", "cat --discard --tail 5000011 store:FROM")],
    },
    Client {
        program: "s5cmd",
        upload: "--log error cp DIR/ s3://TO/",
        sync: "--log error sync DIR/ s3://TO/",
        download: "--log error cp s3://FROM/* DIR/",
        copy: "--log error cp s3://FROM/* s3://TO/",
        delete: "--log error rm s3://FROM/*",
        further: &[],
    },
    Client {
        program: "kvfs",
        upload: "cp -r DIR/ s3://TO/",
        sync: "sync DIR s3://TO",
        download: "cp -r s3://FROM/ DIR/",
        copy: "cp -r s3://FROM/ s3://TO/",
        delete: "rm -r -y s3://FROM/",
        further: &[],
    },
];

/// Takes the place of `kvfs` on MinIO.
const MC: Client = Client {
    program: "mc",
    upload: "cp -q -r DIR/ store/TO/",
    sync: "mirror -q DIR store/TO",
    download: "cp -q -r store/FROM/ DIR/",
    copy: "cp -q -r store/FROM/ store/TO/",
    delete: "rm -q -r --force store/FROM/",
    further: &[],
};

/// The commands of `aws` that create the buckets.
const BUCKETS: [&str; 5] = [
    "s3 mb s3://plain",
    "s3 mb s3://versioned",
    "s3api put-bucket-versioning --bucket versioned --versioning-configuration Status=Enabled",
    "s3 mb s3://encrypted",
    "s3api put-bucket-encryption --bucket encrypted --server-side-encryption-configuration \
     Rules=[{ApplyServerSideEncryptionByDefault={SSEAlgorithm=AES256}}]",
];

/// The seconds of each feature, by program and input.
type Times = Vec<((&'static str, &'static str, &'static str), f64)>;

pub async fn run() -> Result<()> {
    let mut stores = [Program::Kvfs, Program::Minio];
    let mut all: BTreeMap<Program, Vec<Times>> = BTreeMap::new();
    for _ in 0..count("BENCH_RUNS", RUNS as u64)? {
        for program in stores {
            let store = Store::start(program, Setup::Coded).await?;
            let times = measure(&store, program).await;
            let times = times.with_context(|| store.log())?;
            all.entry(program).or_default().push(times);
            store.stop().await?;
        }
        stores.reverse();
    }

    let rows = all[&Program::Kvfs].first().context("BENCH_RUNS is 0")?;
    for (at, ((feature, client, input), _)) in rows.iter().enumerate() {
        let [own, other] = [Program::Kvfs, Program::Minio].map(|program| {
            let mut seconds = Vec::from_iter(all[&program].iter().map(|times| times[at].1));
            median(&mut seconds)
        });
        let value = format!("{:.2} times MinIO: {own:.2} and {other:.2} s", other / own);
        let name = format!("{feature}, {client}, {input}");
        goal(&name, value, "at least 1", own <= other);
    }
    Ok(())
}

async fn measure(store: &Store, program: Program) -> Result<Times> {
    until_ready(store, false).await?;
    for arguments in BUCKETS {
        call(store, "aws", arguments).await?;
    }
    let wanted = chosen("BENCH_CLIENTS", &CLIENTS.map(|client| client.program))?;
    let (mut times, mut seed) = (Times::new(), 1);
    for client in CLIENTS.iter().filter(|of| wanted.contains(&of.program)) {
        let name = client.program;
        let is_replaced = name == "kvfs" && program == Program::Minio;
        let client = if is_replaced { &MC } else { client };
        for (input, files, bytes) in INPUTS {
            let folder = |bucket: &str| format!("{bucket}/{name}-{input}");
            let plain = folder("plain");
            #[rustfmt::skip]
            let mut steps = vec![
                // feature, command, source, destination
                ("upload",             client.upload,   "",          plain.clone()),
                ("download",           client.download, &plain,      String::new()),
                ("unchanged sync",     client.sync,     "",          plain.clone()),
                ("copy",               client.copy,     &plain,      format!("{plain}-copy")),
            ];
            let (copy, encrypted) = (format!("{plain}-copy"), folder("encrypted"));
            #[rustfmt::skip]
            steps.extend([
                ("bulk delete",        client.delete,   &copy[..],   String::new()),
                ("encrypted upload",   client.upload,   "",          encrypted.clone()),
                ("encrypted download", client.download, &encrypted,  String::new()),
                ("versioned sync",     client.sync,     "",          folder("versioned")),
            ]);
            for &(feature, command) in client.further {
                steps.push((feature, command, &plain, format!("{plain}-further")));
            }

            for (feature, command, from, to) in steps {
                let is_download = command == client.download;
                let is_upload = command.contains("DIR") && !is_download;
                if is_upload && feature != "unchanged sync" {
                    write_files(store, files, bytes, &mut seed)?;
                }
                let arguments = command
                    .replace("DIR", if is_download { "copies" } else { "files" })
                    .replace("FROM", from)
                    .replace("TO", &to);
                let seconds = call(store, client.program, &arguments).await?;
                times.push(((feature, name, input), seconds));
                if is_download {
                    call(store, "diff", "-rq files copies").await?;
                    std::fs::remove_dir_all(store.path("copies"))?;
                }
            }
            std::fs::remove_dir_all(store.path("files"))?;
        }
    }
    Ok(times)
}

/// Writes files with new content. The first has `bytes`, and the others are shorter.
fn write_files(store: &Store, files: u64, bytes: u64, seed: &mut u64) -> Result<()> {
    std::fs::create_dir_all(store.path("files"))?;
    for nth in 0..files {
        let length = match nth {
            0 => bytes,
            _ => split_mix(&mut { nth }) % bytes,
        };
        let content = random_bytes(seed, length as usize);
        std::fs::write(store.path(&format!("files/{nth}.bin")), content)?;
    }
    // Otherwise the store's first syncs would have to wait for these files.
    rustix::fs::sync();
    Ok(())
}

/// Runs a program with the address and the key of the store. Returns its time in seconds.
async fn call(store: &Store, program: &str, arguments: &str) -> Result<f64> {
    let (address, key) = (&store.endpoint.addresses[0], &store.endpoint.key);
    let (url, secret) = (format!("http://{address}"), str::from_utf8(&key.secret)?);
    let mut command = match program {
        "kvfs" => store.command(std::path::absolute(binary()?)?, arguments)?,
        "aws" => store.command(program, &format!("--endpoint-url {url} {arguments}"))?,
        _ => store.command(program, arguments)?,
    };
    let for_mc = format!("http://{}:{secret}@{address}", key.id);
    command.envs([
        ("AWS_ACCESS_KEY_ID", &key.id[..]),
        ("AWS_SECRET_ACCESS_KEY", secret),
        ("AWS_REGION", &key.region),
        ("AWS_DEFAULT_REGION", &key.region),
        ("S3_ENDPOINT_URL", &url),
        ("KVFS_ENDPOINT", address),
        ("KVFS_ACCESS_KEY_ID", &key.id),
        ("KVFS_SECRET_ACCESS_KEY", secret),
        ("RCLONE_CONFIG_STORE_TYPE", "s3"),
        ("RCLONE_CONFIG_STORE_PROVIDER", "Minio"),
        ("RCLONE_CONFIG_STORE_ENV_AUTH", "true"),
        ("RCLONE_CONFIG_STORE_ENDPOINT", &url),
        ("MC_HOST_store", &for_mc),
    ]);
    let begun = Instant::now();
    let output = command.output().await?;
    ensure!(output.status.success(), "{program} {arguments}: {output:?}");
    Ok(begun.elapsed().as_secs_f64())
}
