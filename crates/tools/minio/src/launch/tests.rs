//! Tests of the translation, and the table of all settings that MinIO documents.

use super::*;
use crate::variables::ALIASES;

/// An address with which a new store needs no root key.
const LOOPBACK: (&str, &str) = ("KVFS_ADDR", "127.0.0.1:9000");

/// Returns the variables after a translation, or the error. `files` exist in the directory.
fn translated(files: &str, variables: &str) -> String {
    let disk = tempfile::tempdir().unwrap();
    for file in files.split_whitespace().map(|name| disk.path().join(name)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        let format = r#"{"format": "xl-single", "id": "1", "xl": {"sets": [["1"]]}}"#;
        std::fs::write(file, format).unwrap();
    }
    let pairs = variables
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap());
    let variables = [LOOPBACK]
        .into_iter()
        .chain(pairs)
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let words = ["server".into(), disk.path().display().to_string()];
    match translate(&words, variables) {
        Ok(Command::Server(launch)) => launch
            .variables
            .iter()
            .map(|(name, value)| format!("{name}={value} "))
            .collect(),
        Ok(Command::Print(text)) => text,
        Err(error) => format!("error: {error:#}"),
    }
}

#[test]
fn only_a_new_and_empty_store_on_loopback_gets_the_default_key() {
    #[rustfmt::skip]
    let cases = [
        // files                   variables                     has it  error
        ("",                       "",                           true,   ""),
        ("",                       "MINIO_ADDRESS=[::1]:9000",   true,   ""),
        ("",                       "MINIO_ADDRESS=localhost:90", true,   ""),
        ("",                       "MINIO_ADDRESS=:9000",        false,  "other machines"),
        ("",                       "KVFS_ADDR=",                 false,  "other machines"),
        ("",                       "KVFS_UI_ADDR=0.0.0.0:9001",  false,  "other machines"),
        ("",                       "KVFS_AWAIT_RESTORE=true",    false,  ""),
        (".kvfs/server.toml",      "MINIO_ADDRESS=:9000",        false,  ""),
        ("",                       "MINIO_ROOT_PASSWORD=secret", false,  ""),
        ("",                       "MINIO_ACCESS_KEY_FILE=f",    false,  ""),
        ("",                       "KVFS_JOIN=a",                false,  ""),
        ("",                       "MINIO_ROOT_USER=",           false,  "is empty"),
        (".kvfs/server.toml",      "",                           false,  ""),
        ("kvfs.label",             "",                           false,  ""),
        ("server.toml",            "",                           false,  ""),
        (".minio.sys/format.json", "",                           false,  "set MINIO_ROOT_USER"),
    ];
    for (files, variables, has_it, error) in cases {
        let found = translated(files, variables);
        assert_eq!(
            found.contains("KVFS_ROOT_PASSWORD=minioadmin"),
            has_it,
            "{files} {variables}: {found}"
        );
        assert_eq!(found.starts_with("error"), !error.is_empty(), "{found}");
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn the_cluster_of_bitnami_needs_its_nodes() {
    for (files, mode, is_refused) in [
        ("", "yes", true),
        ("", "\"TRUE\"", true),
        ("", "no", false),
        (".kvfs/server.toml", "yes", false),
    ] {
        let found = translated(files, &format!("MINIO_DISTRIBUTED_MODE_ENABLED={mode}"));
        assert_eq!(found.starts_with("error"), is_refused, "{mode}: {found}");
    }
}

#[test]
fn variables_are_translated_or_left_for_a_warning() {
    #[rustfmt::skip]
    let cases = [
        // variables                              the result has                   and lacks
        ("MINIO_CONFIG_ENV_FILE=config.env",      "KVFS_DISKS",                    "MINIO_"),
        ("MINIO_CONFIG_ENV_FILE=other.env",       "reading other.env",             "KVFS_"),
        ("MINIO_BROWSER=off",                     "KVFS_UI=false",                 "MINIO_"),
        ("MINIO_CONSOLE_ADDRESS=\"[::1]:9001\"",  "KVFS_UI_ADDR=[::1]:9001",       "MINIO_"),
        ("MINIO_KMS_AUTO_ENCRYPTION=on",          "KVFS_ENCRYPT_NEW_BUCKETS=true", "MINIO_"),
        ("MINIO_API_CORS_ALLOW_ORIGIN=http://a",  "ORIGIN=http://a",               "KVFS_CORS"),
        ("KVFS_UI_PLAIN_HTTP=false",              "KVFS_UI_PLAIN_HTTP=false",      "MINIO_"),
        ("MINIO_SCHEME=https",                    "MINIO_SCHEME",                  "KVFS_TLS"),
        ("MINIO_NOTIFY_WEBHOOK_CLIENT_CERT_A=c",  "CLIENT_CERT_A",                 "error"),
        ("MINIO_NOTIFY_WEBHOOK_ENABLE_A=on",      "needs an endpoint",             "KVFS_"),
        ("MINIO_KMS_SECRET_KEY=name:c2hvcnQ=",    "expected NAME:KEY",             "c2hv"),
    ];
    for (variables, has, lacks) in cases {
        let found = translated("", variables);
        assert!(
            found.contains(has) && !found.contains(lacks),
            "{variables}: {found}"
        );
    }
}

#[test]
fn only_new_stores_refuse_acls() {
    for (files, variables, refuses) in [
        ("", "", true),
        (".kvfs/server.toml .kvfs/minio-defaults", "", true),
        (".kvfs/server.toml", "", false),
        ("", "KVFS_ACL_GRANTS=true", false),
        ("", "KVFS_IGNORE_ACL_HEADERS=false", false),
    ] {
        let found = translated(files, variables);
        assert_eq!(found.contains("KVFS_ACL_GRANTS=false"), refuses, "{found}");
    }
}

/// Translates a command line in a new directory, which `@` stands for. `files` exist there, and
/// `file` is the content of `MINIO_CONFIG_ENV_FILE`.
fn launch(files: &str, line: &str, file: &str) -> (Result<Box<Launch>>, String) {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().display().to_string();
    for path in files.split_whitespace().map(|name| home.path().join(name)) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    std::fs::write(home.path().join("env"), file.replace('@', &root)).unwrap();
    let variables = [
        ("MINIO_CONFIG_ENV_FILE", "@/env"),
        ("KVFS_IMAGE_VOLUME", "@/data"),
        ("HOME", "@"),
        ("MINIO_CI_CD", "1"),
        ("KVFS_ROOT_USER", "boss"),
        ("KVFS_ROOT_PASSWORD", "hidden"),
    ];
    let variables = variables.map(|(name, value)| (name.to_string(), value.replace('@', &root)));
    let line = format!("server {line}").replace('@', &root);
    let words = Vec::from_iter(line.split_whitespace().map(String::from));
    let result = translate(&words, variables.into()).map(|command| match command {
        Command::Server(launch) => launch,
        Command::Print(text) => panic!("expected a start: {text}"),
    });
    let summary = match &result {
        Ok(launch) => format!(
            "{} [{}]",
            launch.variables["KVFS_DISKS"],
            launch.warnings.join(" ")
        ),
        Err(error) => format!("error: {error:#}"),
    };
    (result, summary.replace(&root, "@"))
}

#[test]
fn a_new_store_takes_the_drives_of_minio_and_an_old_store_keeps_its_own() {
    const OLD: &str = "data/.kvfs/server.toml";
    const NEW: &str = "data/.kvfs/server.toml data/.kvfs/minio-drives";
    const MINIO: &str = "data/.minio.sys/format.json";
    #[rustfmt::skip]
    let cases = [
        // files, command line, variables, beginning of the disks and the warnings
        ("",    "",       "MINIO_ARGS=@/a",                    "@/a/.kvfs []"),
        ("",    "",       "export\tMINIO_ARGS=\"@/a\t@/b\"",   "@/a,@/b []"),
        ("",    "",       "set MINIO_ARGS=@/a",                "@/data/.kvfs [@/env, line 1: the text"),
        ("",    "@/c",    "MINIO_ARGS=@/a\nMINIO_VOLUMES=@/v", "@/a/.kvfs []"),
        ("",    "@/c",    "MINIO_VOLUMES=@/v",                 "@/v/.kvfs []"),
        ("",    "@/c",    "MINIO_ENDPOINTS=@/e",               "@/e/.kvfs []"),
        ("",    "@/c",    "MINIO_DATA_DIR=@/b",                "@/c/.kvfs []"),
        ("",    "",       "MINIO_ARGS=env://key:secret",       "error: MINIO_ARGS tells"),
        (MINIO, "@/data", "MINIO_ARGS=@/a",                    "error: the command line names @/data"),
        (OLD,   "",       "MINIO_ARGS=@/a",                    "@/data/.kvfs [this store stays in @/data"),
        (OLD,   "",       "MINIO_ARGS=env://key:secret",       "@/data/.kvfs [this store stays"),
        (OLD,   "",       "MINIO_ARGS=http://m{1...2}@/data",  "@/data/.kvfs [this store stays"),
        (NEW,   "",       "MINIO_ARGS=http://m{1...2}@/data",  "@/data/.kvfs []"),
        (OLD,   "",       "MINIO_ARGS=@/data",                 "@/data/.kvfs []"),
        ("",    "@/d{1...02}", "",                             "@/d01,@/d02 []"),
        ("d1/kvfs.label", "@/d{1...02}", "",                   "@/d1,@/d2 [this store stays"),
        ("",    "http://m{1...12}@/d{1...24}", "",             "@/d1,@/d2,"),
        ("",    "@/d{1...257}", "",                            "error: this server has 257 drives"),
        ("",    "https://m{1...2}@/data", "",                  "error: the URLs"),
        (NEW,   "https://m{1...2}@/data", "",                  "error: the URLs"),
        (OLD,   "https://m{1...2}@/data", "",                  "@/data/.kvfs [the URLs"),
        (".minio/certs/public.crt", "https://m{1...2}@/data", "", "@/data/.kvfs []"),
    ];
    for (files, line, file, expected) in cases {
        let (_, found) = launch(files, line, file);
        assert!(
            found.starts_with(expected),
            "{files} | {line} | {file}: {found}"
        );
        assert!(!found.contains("secret"), "{found}");
    }
}

#[test]
fn a_new_store_gets_the_parity_of_minio_unless_a_variable_chooses() {
    const BITNAMI: &str = "MINIO_DISTRIBUTED_MODE_ENABLED=yes\nMINIO_DISTRIBUTED_NODES=m{1...6}";
    #[rustfmt::skip]
    let cases = [
        // command line, variables, redundancy of a new store, drives that MinIO may lose
        ("@/d{1...4}",                  "",                                  Some(("auto", 2))),
        ("@/d{1...8}",                  "",                                  Some(("EC:4", 4))),
        ("@/a @/b @/c @/d @/e @/f",     "",                                  Some(("EC:3", 3))),
        ("@/a{1...16} @/b{1...9}",      "",                                  Some(("EC:4", 4))),
        ("http://m{1...4}@/d{1...2}",   "",                                  Some(("EC:4", 4))),
        ("@/d",                         BITNAMI,                             Some(("EC:3", 3))),
        ("@/d{1...8}",                  "MINIO_STORAGE_CLASS_STANDARD=EC:2", Some(("EC:2", 2))),
        ("@/d{1...8}",                  "MINIO_STORAGE_CLASS_STANDARD=EC:0", None),
        ("@/d{1...8}",                  "KVFS_REDUNDANCY=auto",              None),
        ("@/d{1...8}",                  "KVFS_REPLICAS=2",                   None),
        ("@/d{1...8}",                  "KVFS_JOIN=other",                   None),
    ];
    for (line, file, expected) in cases {
        let started = launch("", line, file).0.unwrap();
        let setting = started.first_redundancy.map(|setting| setting.to_string());
        let drives = started.tolerance_of_minio.map(|minio| minio.disks);
        assert_eq!(setting.as_deref().zip(drives), expected, "{line} {file}");
    }
}

#[test]
fn the_check_of_a_cluster_prints_its_own_steps_and_blockers() {
    let (_, found) = launch(
        "d1/.minio.sys/format.json",
        "--check",
        "MINIO_ARGS=https://m{1...4}@/d{1...2}\nMINIO_ROOT_USER=boss\nMINIO_ROOT_PASSWORD=hidden\n\
         MINIO_IDENTITY_LDAP_SERVER_ADDR=ldap\nMINIO_KMS_KES_ENDPOINT=kes",
    );
    for expected in [
        "cluster of 4 servers",
        "in MINIO_ARGS by\n     https://m{1...4}:9500@/d{1...2}/.kvfs\n",
        "port 19500",
        "its parity EC:4",
        "redundancy EC:4, and survives the loss of 4 of its drives, or 2 of its servers",
        "AWS_ACCESS_KEY_ID=boss ",
        "KVFS_CLIENT=@/d1/.kvfs/.kvfs/client.toml\n",
        "kvfs import --from https://m1:9000 --lazy --compare s3://",
        "kvfs import --from https://m1:9000 --free-source s3://",
        "Never use --delete or --overwrite after",
        "`kvfs cluster secret`",
        "remove the expiration, notification and",
        "Never remove the folders .kvfs,",
        "MINIO_IDENTITY_LDAP_SERVER_ADDR",
        "MINIO_KMS_KES_ENDPOINT",
    ] {
        assert!(found.contains(expected), "{expected}: {found}");
    }
    assert!(!found.contains("hidden"), "{found}");
    assert!(!found.contains("no further variable"), "{found}");
}

#[test]
fn a_store_beside_minio_is_never_hidden_by_a_new_one() {
    const BESIDE: &str = "d1/.kvfs/.kvfs/minio-defaults";
    const BOTH: &str = "d1/.kvfs/.kvfs/minio-defaults d1/.minio.sys/format.json";
    #[rustfmt::skip]
    let cases = [
        // files, command line, a part of the result
        (BESIDE, "@/d1",                         "in the command line by @/d1/.kvfs"),
        (BOTH,   "@/d{1...4}/",                  "by @/d{1...4}/.kvfs"),
        (BOTH,   "http://m{1...3}@/d{1...2}",    "by http://m{1...3}@/d{1...2}/.kvfs"),
        (BOTH,   "@/d1/.kvfs",                   "@/d1/.kvfs/.kvfs ["),
        (BOTH,   "--check @/d1",                 "--from http://127.0.0.1:9000 --keep-times"),
        (BOTH,   "--check @/d1",                 "no further variable that you must change"),
        (BOTH,   "--check --address m:80 @/d1",  "`--address m:580`"),
        (BOTH,   "--check @/d{1...4}",           "set MINIO_STORAGE_CLASS_STANDARD=EC:2"),
    ];
    for (files, line, expected) in cases {
        let (_, found) = launch(files, line, "");
        assert!(found.contains(expected), "{files} | {line}: {found}");
    }
}

/// Returns what happens to a flag, or to variables that are separated by `&`, as a heading of
/// `documented.txt`.
fn treatment(setting: &str) -> &'static str {
    if setting.starts_with("--") {
        return launch("", setting, "")
            .0
            .map_or("stops every start", |_| "is read");
    }
    let with_value = |word: &str| {
        format!(
            "MINIO_{word}{}\n",
            if word.contains('=') { "" } else { "=on" }
        )
    };
    let file: String = setting.split('&').map(with_value).collect();
    let (name, value) = file.lines().next().unwrap().split_once('=').unwrap();
    let (started, summary) = launch("", "", &file);
    let Ok(started) = started else {
        let (existing, warning) = launch("data/.kvfs/server.toml", "", &file);
        assert!(summary.contains(name), "{setting}: {summary}");
        assert!(
            existing.is_ok() && warning.contains(name),
            "{setting}: {warning}"
        );
        return "stops a first start";
    };
    if !started.variables.contains_key(name) || ALIASES.iter().any(|alias| alias.1.contains(&name))
    {
        return "is read";
    }
    match table::support(&name["MINIO_".len()..], table::is_off(value)) {
        table::Support::Harmless => "is not needed",
        table::Support::Unsupported(_) | table::Support::Source(_) => "gets a warning",
        table::Support::Protective(_) => "stops every start",
    }
}

#[test]
fn each_documented_setting_of_minio_has_its_treatment() {
    let mut expected = "";
    let mut wrong = Vec::new();
    for line in include_str!("documented.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        if let Some(heading) = line.strip_suffix(':') {
            expected = heading;
            continue;
        }
        for setting in line.split_whitespace() {
            let found = treatment(setting);
            if found != expected {
                wrong.push(format!(
                    "{setting} {found}, but the table says that it {expected}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
