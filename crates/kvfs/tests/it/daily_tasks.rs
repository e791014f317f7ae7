//! The commands for daily tasks, against `kvfs server`, with only an address and an access key.

mod authors;
mod broken_lists;
mod buckets;
mod careful_copies;
mod changing_proxies;
mod confirmation;
mod copies;
mod folders;
mod generated_copies;
mod interrupts;
mod local_uploads;
mod objects;
mod temporary_credentials;

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use client::s3::S3Path;
use harness::{ROOT_PASSWORD, ROOT_USER, Servers};
use http::Method;
use serde_json::Value;

use crate::support::{kvfs, wait};

/// A working directory, and the variables of its commands.
#[derive(Clone)]
struct Shell {
    dir: PathBuf,
    variables: Vec<(&'static str, String)>,
}

/// One server, and two shells.
struct Site {
    servers: Servers,
    /// A shell that has the root key, and no client file.
    remote: Shell,
    /// A shell that has the client file, in which the server saves its address and credentials for
    /// local commands.
    local: Shell,
}

impl Site {
    fn start(disks: usize) -> Self {
        let servers = wait(Servers::started(1, disks));
        let dir = servers.home.path().join("laptop");
        std::fs::create_dir(&dir).unwrap();
        Self {
            remote: Shell::remote(dir, &servers[0].address),
            local: Shell {
                dir: servers[0].dir.clone(),
                variables: Vec::new(),
            },
            servers,
        }
    }

    /// Stores an object with any key.
    fn put(&self, path: &str, headers: &[(&str, &str)], content: &str) {
        let (bucket, key) = path.split_once('/').unwrap();
        let target = S3Path {
            bucket,
            key: key.as_bytes(),
            query: &[],
        };
        let headers = headers
            .iter()
            .map(|header| (header.0.parse().unwrap(), header.1.parse().unwrap()));
        wait(async {
            let s3 = self.servers[0].s3();
            Ok(s3
                .send_request(Method::PUT, target, headers.collect(), content.to_string())
                .await?)
        });
    }

    /// Returns the shell of a new user.
    fn user(&self, arguments: &str) -> Shell {
        let key = self.remote.json(&format!("user create {arguments}"));
        self.remote
            .with_key(key["id"].as_str().unwrap(), key["secret"].as_str().unwrap())
    }
}

impl Shell {
    fn remote(dir: PathBuf, address: &str) -> Self {
        let variables = vec![("KVFS_ENDPOINT", address.into())];
        Self { dir, variables }.with_key(ROOT_USER, ROOT_PASSWORD)
    }

    fn with_key(&self, id: &str, secret: &str) -> Self {
        let mut shell = self.clone();
        shell.variables.extend([
            ("KVFS_ACCESS_KEY_ID", id.into()),
            ("KVFS_SECRET_ACCESS_KEY", secret.into()),
        ]);
        shell
    }

    fn command(&self, line: &str) -> Command {
        let mut command = kvfs(&self.dir);
        command.args(line.split(' ')).envs(self.variables.clone());
        command
    }

    /// Returns a command that another program starts.
    fn below(&self, wrapper: &str, line: &str) -> Command {
        let inner = self.command(line);
        let mut command = Command::new("env");
        command
            .args(wrapper.split_whitespace())
            .arg(inner.get_program())
            .args(inner.get_args());
        command
            .current_dir(&self.dir)
            .env_clear()
            .envs(self.variables.clone());
        command.stdin(Stdio::null());
        command
    }

    /// Returns a command to which file permissions apply, even if the test runs as root.
    fn unprivileged(&self, line: &str) -> Command {
        let is_root = self.dir.metadata().unwrap().uid() == 0;
        let wrapper = is_root.then_some("setpriv --inh-caps=-all --bounding-set=-all");
        self.below(wrapper.unwrap_or_default(), line)
    }

    fn chmod(&self, name: &str, mode: u32) {
        std::fs::set_permissions(self.dir.join(name), Permissions::from_mode(mode)).unwrap();
    }

    fn mkfifo(&self, name: &str) {
        assert!(
            Command::new("mkfifo")
                .arg(self.dir.join(name))
                .status()
                .unwrap()
                .success()
        );
    }

    /// Returns stdout of a command that succeeds.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"))).unwrap()
    }

    /// Checks the exit code of a command, and a part of what it prints.
    #[track_caller]
    fn says(&self, line: &str, code: i32, part: &str) {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        assert!(
            text.contains(part) && !text.contains('\x1b'),
            "{line}: {text}"
        );
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    #[track_caller]
    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.dir.join(name)).unwrap()
    }

    fn has(&self, name: &str) -> bool {
        self.dir.join(name).exists()
    }
}

#[test]
fn help_is_short_and_has_the_global_options_once() {
    let home = tempfile::tempdir().unwrap();
    let shell = Shell {
        dir: home.path().into(),
        variables: Vec::new(),
    };
    let short = shell.run("--help");
    let commands = short.split_once("\nOptions").unwrap().0.matches("\n  ");
    assert!((15..=24).contains(&commands.count()), "{short}");
    assert_eq!(short.matches("\n  --endpoint").count(), 1, "{short}");
    assert!(!short.contains("placement-sim"), "{short}");
    for name in ["bucket replicate", "\n  keys ", "kvfs demo", "kvfs lab"] {
        assert!(short.contains(name), "{name}: {short}");
    }
    assert!(
        short.contains("kvfs cp cat.jpg") && !short.contains("kvfs put"),
        "{short}"
    );
    for habit in ["replicate", "replication"] {
        shell.says(habit, 2, "'bucket replicate'");
    }
    shell.says("help --all", 0, "placement-sim");
    assert!(!shell.run("help sync").contains("--endpoint"));
    for (alias, name) in [("keys add", "keys create"), ("target create", "target add")] {
        shell.says(&format!("{alias} --help"), 0, name);
    }
}

/// The Job of the Helm chart has the root key, but no admin token.
#[test]
fn root_key_suffices_to_apply_a_quota() {
    let site = Site::start(1);
    let file = "[buckets.data]\nmax_objects = 777\n";
    site.remote.write("store.toml", file);
    site.remote.run("apply store.toml");
    site.local.says("bucket quota data", 0, "777");
}
