//! `cp` with the client file of a server, which has keys for both S3 and the native API.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::thread;

use admin_api::buckets::compression::WhichCompression;
use admin_api::endpoints::COMPRESSION;
use client::s3::S3Path;
use http::{HeaderMap, Method};

use super::Site;
use crate::support::{noise, until, wait};

const FALLBACK: &str = "use the native API";

#[test]
fn cp_prefers_s3_and_keeps_what_only_the_native_api_accepts() {
    let site = Site::start(1);
    site.local.write("file", "content");
    compresses(&site);
    skips_equal_files_of_both_apis(&site);
    accepts_native_names(&site);
    keeps_the_output_for_standard_input(&site);
    works_if_the_key_cannot_serve(&site);
    works_behind_a_proxy_without_s3(&site);
}

/// Returns whether an object was uploaded over S3. The ETags of the native API are longer than an
/// MD5.
fn is_from_s3(site: &Site, bucket: &str, key: &str) -> bool {
    let path = S3Path {
        bucket,
        key: key.as_bytes(),
        query: &[],
    };
    let (headers, _) = wait(async {
        let s3 = site.servers[0].s3();
        Ok(s3
            .send_request(Method::HEAD, path, HeaderMap::new(), String::new())
            .await?)
    });
    let etag = headers["etag"].to_str().unwrap().trim_matches('"');
    etag.split('-').next().unwrap().len() == 32
}

fn compresses(site: &Site) {
    let shell = &site.local;
    let text = "a line of a log\n".repeat(1 << 16);
    shell.write("log", &text);
    shell.says("cp log s3://docs/", 0, "created the bucket docs");
    assert!(is_from_s3(site, "docs", "log"));
    shell.says("stat docs/log", 0, "application/octet-stream");

    // The gateway of a new store may not know the setting at the first upload.
    until("an upload is compressed", || {
        shell.run("cp --force log s3://docs/");
        let report = wait(async {
            let admin = site.servers[0].admin()?;
            let which = WhichCompression::default();
            Ok(admin.query(&COMPRESSION, &which).await?)
        });
        report.store.saved_bytes() > 0
    });
    assert!(shell.run("cp s3://docs/log -") == text);
}

fn skips_equal_files_of_both_apis(site: &Site) {
    let shell = &site.local;
    shell.write("tree/old", noise(5 << 20, 1));
    shell.write("tree/parts", noise(17 << 20, 2));
    // `put` stores a file through the native API.
    shell.run("put tree/old docs/tree/old");
    for expected in [[1, 1], [0, 2]] {
        let report = shell.json("cp -r tree s3://docs/tree");
        let counts = ["copied", "equal"].map(|field| report[field].as_u64().unwrap());
        assert_eq!(counts, expected);
    }
    assert!(is_from_s3(site, "docs", "tree/parts") && !is_from_s3(site, "docs", "tree/old"));
    assert_eq!(shell.json("cp log s3://docs/")["equal"], 1);
}

fn accepts_native_names(site: &Site) {
    let shell = &site.local;
    // S3 cannot create a bucket with this name, but it can write to one.
    shell.says("cp file s3://A_b/", 0, "created the bucket A_b");
    assert!(is_from_s3(site, "A_b", "file"));
    shell.run("cp file s3://v1/o/docs/misplaced");
    assert_eq!(shell.run("get v1/o/docs/misplaced"), "content");

    shell.write("names/plain", "x");
    let name = OsStr::from_bytes(b"names/caf\xe9");
    std::fs::write(shell.dir.join(name), "x").unwrap();
    assert_eq!(shell.json("cp -r names s3://docs/names")["copied"], 2);
    assert_eq!(shell.json("cp -r names s3://docs/names")["equal"], 2);
    assert!(is_from_s3(site, "docs", "names/plain"));
}

fn keeps_the_output_for_standard_input(site: &Site) {
    let stored = site.local.json("cp - s3://docs/piped");
    assert!(stored["version"].is_u64(), "{stored}");
}

fn works_if_the_key_cannot_serve(site: &Site) {
    let key = site.remote.json("user create reader --read docs");
    let [id, secret] = ["id", "secret"].map(|field| key[field].as_str().unwrap());
    let stale = site.local.with_key(id, "a former secret");
    stale.says("cp file s3://docs/stale", 0, FALLBACK);
    assert_eq!(site.remote.run("get docs/stale"), "content");
    // The refusal of a valid key is final.
    let reader = site.local.with_key(id, secret);
    reader.says("cp file s3://docs/denied", 1, "AccessDenied");
    site.remote.run(&format!("keys disable {id}"));
    let shell = site.local.with_key(id, secret);
    shell.says("cp file s3://docs/disabled", 0, FALLBACK);

    // The owner of a bucket can read the upload, even if the key of the command may write there.
    let key = site.remote.json("keys create alice");
    let [id, secret] = ["id", "secret"].map(|field| key[field].as_str().unwrap());
    let alice = site.remote.with_key(id, secret);
    alice.run("mb alices");
    alice.run("bucket access alices --write admin");
    site.local.says("cp file s3://alices/", 0, FALLBACK);
    assert_eq!(alice.run("get alices/file"), "content");
}

fn works_behind_a_proxy_without_s3(site: &Site) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let server = site.servers[0].address.clone();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let server = server.clone();
            thread::spawn(move || serve(near, &server));
        }
    });
    let line =
        format!("cp file s3://docs/proxied --endpoint {address} --client kvfs-data/client.toml");
    site.local.says(&line, 0, FALLBACK);
    assert_eq!(site.remote.run("get docs/proxied"), "content");
}

/// Passes a connection on if its first path is below `/v1`, and otherwise responds as a website.
fn serve(mut near: TcpStream, server: &str) -> io::Result<()> {
    let mut start = [0; "HEAD /v1".len()];
    near.read_exact(&mut start)?;
    if !String::from_utf8_lossy(&start).contains("/v1") {
        for line in BufReader::new(&near).lines() {
            if line?.is_empty() {
                break;
            }
        }
        return near.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n<html></html>");
    }
    let mut far = TcpStream::connect(server)?;
    far.write_all(&start)?;
    let (mut from, mut to) = (far.try_clone()?, near.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to));
    io::copy(&mut near, &mut far)?;
    far.shutdown(Shutdown::Write)
}
