//! Requirements of sections. A section is skipped if the machine does not meet one of them.

use std::path::Path;
use std::process::{Command, Stdio};

/// A requirement of a section.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    /// The right to mount file systems, and `mkfs.ext4`.
    Mounts,
    /// Namespaces for networks and processes, and `ip`.
    Namespaces,
    /// Docker Compose, version 2 or later.
    Compose,
    /// A program in `PATH`.
    Program(&'static str),
    /// A module of the system's Python.
    Python(&'static str),
    /// A file, and the Debian package that contains it.
    File(&'static str, &'static str),
    /// An environment variable, and what it must name.
    Variable(&'static str, &'static str),
}

impl Need {
    /// Returns what is missing, or `None` if the requirement is met.
    pub fn missing(self) -> Option<String> {
        match self {
            Need::Mounts if !rustix::process::geteuid().is_root() => {
                Some("needs root, to mount a file system".into())
            }
            Need::Mounts => Need::Program("mkfs.ext4").missing(),
            Need::Namespaces => {
                let words = "--map-root-user --net --pid --fork --mount-proc ip link set lo up";
                let works = succeeds(Command::new("unshare").args(words.split(' ')));
                (!works).then(|| "needs user namespaces, `unshare` and `ip`".into())
            }
            Need::Compose => compose()
                .is_none()
                .then(|| "needs Docker Compose 2 or later, or micromamba to install it".into()),
            Need::Program(name) => {
                let path = std::env::var_os("PATH").unwrap_or_default();
                let found = std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
                (!found).then(|| format!("needs the program `{name}`"))
            }
            Need::Python(module) => {
                // An import would take half a second.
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

/// Returns a command for Compose: the one that `cargo xtask test` has installed, or the system's.
pub fn compose() -> Option<Command> {
    let installed = "../tools/compose/bin/docker-compose";
    let installed = harness::binary().ok()?.parent()?.join(installed);
    let choices = [
        (&*installed, None),
        (Path::new("docker-compose"), None),
        (Path::new("docker"), Some("compose")),
    ];
    choices.into_iter().find_map(|(program, verb)| {
        let command = || {
            let mut command = Command::new(program);
            command.args(verb);
            command
        };
        // Version 1 reads files in another way, and lacks this flag.
        succeeds(command().args(["version", "--format", "json"])).then(command)
    })
}

fn succeeds(command: &mut Command) -> bool {
    let quiet = command.stdout(Stdio::null()).stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}
