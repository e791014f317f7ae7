//! A store whose list fails after its first page.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use super::Shell;

const FIRST_PAGE: &str = "<ListBucketResult><IsTruncated>true</IsTruncated>\
    <NextContinuationToken>2</NextContinuationToken>\
    <Contents><Key>a</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
    </Contents>\
    <Contents><Key>b</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
    </Contents></ListBucketResult>";

#[test]
fn nothing_is_deleted_after_a_partial_list() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (seen, requests) = std::sync::mpsc::sync_channel(100);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = if head.contains("continuation-token") {
                (403, "<Error><Code>AccessDenied</Code></Error>")
            } else {
                (200, FIRST_PAGE)
            };
            seen.send(head).unwrap();
            write!(
                stream,
                "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}"
            )
            .unwrap();
        }
    });

    let home = tempfile::tempdir().unwrap();
    let shell = Shell::remote(home.path().into(), &address);
    shell.write("copy/z", "kept");
    for line in [
        "sync s3://docs copy --delete",
        "sync copy s3://docs --delete",
        "rm -r docs",
    ] {
        shell.says(line, 4, "AccessDenied");
        let heads: Vec<_> = requests.try_iter().collect();
        assert!(
            heads.len() == 2 && heads.iter().all(|head| head.starts_with("GET /docs?")),
            "{heads:?}"
        );
    }
    assert_eq!(shell.read("copy/z"), b"kept");
}
