//! The requirements of tests besides Rust, and probes for them.
//!
//! A requirement is probed by trying it out, because root in a container may be unable to mount,
//! and an installed `strace` may be unable to trace. A test whose requirement is missing is
//! skipped, with the reason. `cargo xtask test` installs the [`PACKAGES`]. This crate also names
//! the variables that `cargo xtask` passes to tests.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A requirement of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The permission to mount a file system from a file.
    Mounts,
    /// The permission to mount with FUSE, and `bindfs`.
    Fuse,
    /// FUSE with its headers, and XFS. Only benchmarks need them, so they are not installed.
    HardDisks,
    /// Namespaces for networks and processes, with bridges and virtual links.
    Namespaces,
    /// The permission to trace another process, and `strace`.
    Tracing,
    /// Docker Compose, version 2 or later.
    Compose,
    /// axe-core, which `cargo xtask lint` installs.
    Axe,
    /// A program in `PATH`.
    Program(&'static str),
    /// A program in `PATH`, or micromamba, with which the test installs it.
    Conda(&'static str),
    /// A module of the system's Python.
    Python(&'static str),
    /// A file, and the Debian package that contains it.
    File(&'static str, &'static str),
    /// An environment variable, and what it must name.
    Variable(&'static str, &'static str),
}

/// The programs of the tests and the linters, with their packages in Debian.
#[rustfmt::skip]
pub const PACKAGES: &[(Need, &str)] = &[
    // Tests trace system calls to check the order of syncs and responses.
    (Need::Program("strace"), "strace"),
    // The stress test prints the stacks of a frozen server.
    (Need::Program("gdb"), "gdb"),
    // The commands of the documentation run in network namespaces.
    (Need::Program("curl"), "curl"),
    (Need::Program("openssl"), "openssl"),
    (Need::Program("unshare"), "util-linux"),
    (Need::Program("ip"), "iproute2"),
    // Small file systems are filled and frozen.
    (Need::Program("mkfs.ext4"), "e2fsprogs"),
    // For the tests that simulate containers without Docker or Podman.
    (Need::Program("pgrep"), "procps"),
    (Need::Program("bindfs"), "bindfs"),
    // Clients of S3.
    (Need::Program("aws"), "awscli"),
    (Need::Program("rclone"), "rclone"),
    (Need::Program("restic"), "restic"),
    (Need::Python("boto3"), "python3-boto3"),
    (Need::Python("cryptography"), "python3-cryptography"),
    // To encrypt and decrypt the calls of MinIO's admin API, and to handle MinIO's file format.
    (Need::Python("argon2"), "python3-argon2"),
    (Need::Python("msgpack"), "python3-msgpack"),
    (Need::Python("xxhash"), "python3-xxhash"),
    // For the browser tests of the web console and the lab.
    (Need::Program("chromedriver"), "chromium-driver"),
    (Need::Program("chromium"), "chromium"),
    (Need::Program("node"), "nodejs"),
    (Need::Program("nginx"), "nginx-light"),
    // The linters.
    (Need::Program("shellcheck"), "shellcheck"),
    (Need::Program("npm"), "npm"),
    (Need::Python("ensurepip"), "python3-venv"),
];

/// The Java Development Kit. Only soak tests may need it, or any of the five requirements below,
/// because only `cargo xtask nightly` installs them.
pub const JAVA: Need = Need::Program("javac");

/// Maven, which downloads Java libraries, Keycloak and Kafka.
pub const MAVEN: Need = Need::Program("mvn");

/// The Go toolchain.
pub const GO: Need = Need::Program("go");

/// The server of OpenLDAP. Its directory is not in the `PATH` of an ordinary user.
pub const SLAPD: Need = Need::File("/usr/sbin/slapd", "slapd");

/// A client of Kafka for Python, with which tests read what kvfs has sent.
pub const KAFKA_CLIENT: Need = Need::Python("confluent_kafka");

/// A client of RabbitMQ for Python.
pub const AMQP_CLIENT: Need = Need::Python("pika");

/// The place of Compose below the target directory, if `cargo xtask test` has installed it.
pub const COMPOSE: &str = "tools/compose";

/// The environment variable with the path of a file that gets a line for each skipped test.
pub const SKIP_LOG: &str = "KVFS_TEST_SKIP_LOG";

/// The environment variable that shrinks the long-running soak tests to the size of ordinary tests.
pub const SMALL_SOAK: &str = "KVFS_TEST_SMALL";

/// The environment variable that makes a test fail if it misses a performance goal, such as a rate
/// or a time.
pub const BINDING_GOALS: &str = "KVFS_TEST_GOALS";

/// The name suffix of soak tests that have performance goals. `cargo xtask bench` selects those
/// tests by this suffix.
pub const TIMED_SUFFIX: &str = "_timed_soak";

const MOUNT: &str = "truncate -s 2M a/disk && mkfs.ext4 -q a/disk && \
    unshare --mount mount -o loop a/disk b";

const NAMESPACES: &str = "unshare --map-root-user --net --pid --fork --mount-proc sh -ec \
    'ip link set lo up; ip link add name b0 type bridge; ip link add v0 type veth peer name p0'";

/// A script that attaches `strace` to a process that is not its child. The tests need that, and
/// many systems forbid it.
const TRACE: &str = "sh -c 'for _ in $(seq 600); do \
    [ -s trace -o -e end ] && exit; sleep 0.1; done' & \
    strace -o trace -p $!; touch end; wait; test -s trace";

impl Need {
    /// Returns what is missing, or `None` if the requirement is met.
    pub fn missing(self) -> Option<String> {
        match self {
            Need::Mounts => fails(MOUNT, "the right to mount a file system"),
            Need::Fuse => fails("bindfs a b && umount b", "`bindfs` and FUSE"),
            Need::HardDisks => fails(
                "pkg-config --libs fuse3 && mkfs.xfs -V && test -w /dev/fuse",
                "FUSE and XFS (Debian: libfuse3-dev, xfsprogs)",
            ),
            Need::Namespaces => fails(NAMESPACES, "user and network namespaces"),
            Need::Tracing => fails(TRACE, "`strace`, and the right to trace"),
            Need::Compose => compose()
                .is_none()
                .then(|| "needs Docker Compose 2 or later, or micromamba to install it".into()),
            Need::Axe => axe()
                .is_none()
                .then(|| "needs axe-core, which `cargo xtask lint` installs".into()),
            Need::Program(name) => {
                let path = std::env::var_os("PATH").unwrap_or_default();
                let found = std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
                (!found).then(|| format!("needs the program `{name}`"))
            }
            Need::Conda(name) => {
                Need::Program("micromamba").missing()?;
                Some(Need::Program(name).missing()? + ", or micromamba to install it")
            }
            Need::Python(module) => {
                // Only look the module up, because importing it would take half a second.
                let find = format!("import importlib.util as u; assert u.find_spec('{module}')");
                let found = succeeds(Command::new("/usr/bin/python3").args(["-c", &find]));
                (!found).then(|| format!("needs the module `{module}` for /usr/bin/python3"))
            }
            Need::File(path, package) => {
                (!Path::new(path).exists()).then(|| format!("needs {path} (Debian: {package})"))
            }
            Need::Variable(name, what) => {
                let is_set = std::env::var_os(name).is_some();
                (!is_set).then(|| format!("set {name} to {what}"))
            }
        }
    }
}

/// Returns whether a test must be skipped, and if so, reports the reason.
///
/// Libtest cannot skip a test at run time, and counts it as passed. `cargo xtask` corrects the
/// counts from the [`SKIP_LOG`].
pub fn skip_if_missing(test: &str, needs: &[Need]) -> io::Result<bool> {
    let Some(line) = skip_line(test, needs) else {
        return Ok(false);
    };
    match std::env::var_os(SKIP_LOG) {
        // A single append keeps the lines of concurrent tests apart.
        Some(path) => File::options()
            .append(true)
            .open(path)?
            .write_all(line.as_bytes())?,
        // Write to stderr directly, because libtest would capture `eprint!` and hide the line.
        None => io::stderr().write_all(line.as_bytes())?,
    }
    Ok(true)
}

fn skip_line(test: &str, needs: &[Need]) -> Option<String> {
    let reason = needs.iter().find_map(|need| need.missing())?;
    Some(format!("skipped: {test}: {reason}\n"))
}

/// Returns a command for Compose: the one that `cargo xtask test` has installed, or the system's.
pub fn compose() -> Option<Command> {
    let own = std::env::current_exe().ok()?;
    // A test binary is three levels below the target directory, and other binaries are two levels
    // below it, so try both.
    let targets = own.ancestors().skip(2).take(2);
    let installed = targets.map(|dir| (dir.join(COMPOSE).join("bin/docker-compose"), None));
    let others = [("docker-compose", None), ("docker", Some("compose"))];
    let others = others.map(|(program, verb)| (PathBuf::from(program), verb));
    installed.chain(others).find_map(|(program, verb)| {
        let command = || {
            let mut command = Command::new(&program);
            command.args(verb);
            command
        };
        // Only version 2 and later have this flag. Version 1 is rejected because it interprets
        // Compose files differently.
        succeeds(command().args(["version", "--format", "json"])).then(command)
    })
}

/// Returns the script of axe-core below the target directory, if it is installed.
pub fn axe() -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?;
    let targets = own.ancestors().skip(2).take(2);
    let mut scripts = targets.map(|dir| dir.join("tools/npm/node_modules/axe-core/axe.min.js"));
    scripts.find(|script| script.is_file())
}

/// Returns whether a command exists and succeeds.
pub fn succeeds(command: &mut Command) -> bool {
    let output = command.stdin(Stdio::null()).output();
    output.is_ok_and(|output| output.status.success())
}

/// Runs a script in a temporary directory with the directories `a` and `b`. If the script fails,
/// returns a text with the requirement `what` and the last line of the error.
fn fails(script: &str, what: &str) -> Option<String> {
    let prepare = r#"d=$(mktemp -d) && trap 'rm -rf "$d"' EXIT && cd "$d" && mkdir a b || exit"#;
    let script = format!("{prepare}\n{script}");
    let error = match Command::new("sh").args(["-c", &script]).output() {
        Ok(output) if output.status.success() => return None,
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    let cause = error.trim().lines().last().unwrap_or_default();
    Some(format!("needs {what} ({cause})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_probe_gives_its_reason() {
        assert_eq!(fails("test -d a", "x"), None);
        let refused = fails("echo not permitted >&2; false", "a mount");
        assert_eq!(refused.unwrap(), "needs a mount (not permitted)");
    }

    #[test]
    fn skip_names_the_test_and_the_missing_need() {
        let needs = [Need::Program("sh"), Need::Program("no-such")];
        assert_eq!(skip_line("a", &needs[..1]), None);
        assert_eq!(
            skip_line("a", &needs).unwrap(),
            "skipped: a: needs the program `no-such`\n"
        );
    }

    #[test]
    fn programs_are_looked_up_in_the_path() {
        assert_eq!(Need::Program("sh").missing(), None);
        assert!(Need::Program("no-such-program").missing().is_some());
    }
}
