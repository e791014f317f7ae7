//! Downloads through proxies that change responses.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use super::{Shell, Site};

const STORED: &str = "the stored bytes";
const CHANGED: &str = "a proxy has changed the download";

/// What a proxy does with the object `packed`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Proxy {
    /// Decompresses unless the request names an encoding, as Caddy does.
    DecompressesByDefault,
    /// Passes the bytes on, but without their length.
    DropsLength,
    /// Always decompresses, and sends no length, as nginx does with `gunzip on`.
    Decompresses,
    /// Does the same in front of another S3 store, which does not repeat the length.
    DecompressesForOtherStore,
    /// Shortens the body, and announces its new length.
    Shortens,
    /// Serves an older object of that name, as a cache does.
    ServesOlderObject,
    /// Removes the header `Range` from the request.
    IgnoresRange,
}

/// Checks that each command saves the stored bytes, or fails and leaves no file.
pub(super) fn downloads_are_exact(site: &Site) {
    site.remote.run("mb proxied");
    site.put("proxied/packed", &[("content-encoding", "gzip")], STORED);
    for (proxy, succeeds) in [
        (Proxy::DecompressesByDefault, true),
        (Proxy::DropsLength, true),
        (Proxy::Decompresses, false),
        (Proxy::DecompressesForOtherStore, false),
        (Proxy::Shortens, false),
    ] {
        let endpoint = format!("--endpoint {}", start(proxy, &site.servers[0].address));
        // The first shell uses S3, and the second one the native API.
        for shell in [&site.remote, &with_client_file(site)] {
            let file = "fetched/packed";
            std::fs::create_dir_all(shell.dir.join("fetched")).unwrap();
            for (command, failure) in [
                ("get proxied/packed fetched/packed", 5),
                ("cp s3://proxied/packed fetched/packed", 1),
                ("cp -r s3://proxied fetched", 1),
            ] {
                let line = format!("{command} {endpoint}");
                if succeeds {
                    shell.run(&line);
                    assert_eq!(shell.read(file), STORED.as_bytes(), "{proxy:?}: {line}");
                    std::fs::remove_file(shell.dir.join(file)).unwrap();
                } else {
                    shell.says(&line, failure, CHANGED);
                    assert!(!shell.has(file), "{proxy:?}: {line}");
                }
            }
        }
        if !succeeds {
            let shell = &site.remote;
            shell.says(&format!("cp s3://proxied/packed - {endpoint}"), 5, CHANGED);
            shell.says(
                &format!("mv s3://proxied/packed moved {endpoint}"),
                1,
                CHANGED,
            );
            assert_eq!(shell.run("get proxied/packed"), STORED);
        }
    }
    older_object_is_refused(site);
    ignored_range_is_refused(site);
}

/// Returns a local shell that names the client file, which a proxy's address would not get
/// otherwise.
fn with_client_file(site: &Site) -> Shell {
    let mut shell = site.local.clone();
    shell
        .variables
        .push(("KVFS_CLIENT", "kvfs-data/client.toml".into()));
    shell
}

fn older_object_is_refused(site: &Site) {
    let proxy = start(Proxy::ServesOlderObject, &site.servers[0].address);
    for (shell, command) in [
        (
            &with_client_file(site),
            "cp s3://proxied/packed fetched/packed",
        ),
        (&site.remote, "cp -r s3://proxied fetched"),
        (&site.remote, "mv s3://proxied/packed fetched/packed"),
    ] {
        shell.says(&format!("{command} --endpoint {proxy}"), 1, CHANGED);
        assert!(!shell.has("fetched/packed"), "{command}");
    }
    assert_eq!(site.remote.run("get proxied/packed"), STORED);
}

fn ignored_range_is_refused(site: &Site) {
    let proxy = start(Proxy::IgnoresRange, &site.servers[0].address);
    let get = format!("get proxied/packed --endpoint {proxy}");
    for shell in [&site.remote, &with_client_file(site)] {
        for range in ["4-9", "-5"] {
            shell.says(&format!("{get} --range={range}"), 1, CHANGED);
        }
        assert_eq!(shell.run(&format!("{get} --range=0-")), STORED);
    }
}

/// Returns the address of a new proxy.
fn start(proxy: Proxy, server: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = server.to_string();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let server = server.clone();
            thread::spawn(move || serve(proxy, near, &server));
        }
    });
    address
}

/// Passes on one request without a body.
fn serve(proxy: Proxy, mut near: TcpStream, server: &str) -> io::Result<()> {
    let lines = BufReader::new(&near).lines().map_while(Result::ok);
    let mut request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    if proxy == Proxy::IgnoresRange {
        request.retain(|line| !line.starts_with("range:"));
    }
    let request = request.join("\r\n");
    let mut far = TcpStream::connect(server)?;
    write!(far, "{request}\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    far.read_to_string(&mut response)?;

    if request.starts_with("GET") && request.contains("/packed") {
        response = change(proxy, &request, &response);
    }
    near.write_all(response.as_bytes())
}

fn change(proxy: Proxy, request: &str, response: &str) -> String {
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let body = match proxy {
        Proxy::DecompressesByDefault if request.contains("accept-encoding") => body.into(),
        Proxy::DropsLength => body.into(),
        Proxy::IgnoresRange => return response.into(),
        Proxy::ServesOlderObject => body.to_uppercase(),
        Proxy::Shortens => body[1..].into(),
        _ => body.repeat(3),
    };
    let mut changed = String::new();
    for line in head.lines() {
        let name = line.split(':').next().unwrap().to_ascii_lowercase();
        let line = match (name.as_str(), proxy) {
            ("content-length", Proxy::Shortens) => format!("{name}: {}", body.len()),
            ("content-length", _) => continue,
            ("x-kvfs-content-length", Proxy::DecompressesForOtherStore) => continue,
            ("etag", Proxy::DecompressesForOtherStore) => line.replacen('"', "W/\"", 1),
            ("etag", Proxy::ServesOlderObject) => format!("{name}: \"0123\""),
            _ => line.into(),
        };
        changed += &format!("{line}\r\n");
    }
    format!("{changed}\r\n{body}")
}
