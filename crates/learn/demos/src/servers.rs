//! Demos of `kvfs server`: one to three servers, and the commands of an operator.
//!
//! Each server has a directory that stands for its machine, with `disk` and `kvfs-data` in it.
//! Commands run in that directory, so they find the server as they do on a real machine.

mod changes;
mod chunks;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use bootstrap::ports::free_port;
use bootstrap::{Launch, Process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::Instant;

use crate::cluster::{DemoError, GatewaySettings};
use crate::content::Content;
use crate::environment;
use crate::webhook::Webhook;
use crate::words::Words;

/// The script commands that [`Servers::perform`] executes.
pub const VERBS: &[&str] = &[
    "start",
    "await-restore",
    "kill",
    "wipe",
    "wipe-metadata",
    "put",
    "get",
    "delete",
    "kvfs",
    "wait-backup",
    "snapshot",
    "rewind",
    "fork",
    "watch",
    "mirror",
    "webhook",
    "received",
    "lose",
    "chunk-sizes",
];

/// The names of the servers. Commands run on the first one, unless a line has `on=`.
const NAMES: [&str; 3] = ["a", "b", "c"];

/// The secret of a cluster. A constant is safe enough on loopback. It looks random, because `kvfs
/// status` would warn about a passphrase.
const SECRET: &str = "3f9c1e7a5b2d48c6a0e4f8b17d3c9a52e6b0d4f8a1c5e9372b6d0f4a8c2e7b19";

/// Timeout for a command that is repeated until it prints the expected text. It equals the timeout
/// of `wait-until`.
const OUTPUT_WITHIN: Duration = Duration::from_secs(60);

/// Pause between two attempts. It is long, because each attempt starts a process.
const REPEAT_EVERY: Duration = Duration::from_millis(250);

/// How the servers of a demo belong together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// The first server is the whole store.
    Single,
    /// The three servers form one store.
    Cluster,
    /// The first two servers are two separate stores.
    Sites,
}

/// Running servers, and the objects that they have acknowledged.
pub struct Servers {
    // Fields are dropped in this order: the processes must end before their directory is deleted.
    running: BTreeMap<String, Process>,
    dir: TempDir,
    binary: PathBuf,
    /// How the servers belong together.
    pub layout: Layout,
    /// The settings in which the servers differ from their defaults.
    settings: GatewaySettings,
    /// The command line of each server. A restart keeps its ports.
    lines: BTreeMap<&'static str, String>,
    objects: BTreeMap<String, Content>,
    /// A copy of `objects` for each snapshot and each fork, by its name.
    saved_objects: BTreeMap<String, BTreeMap<String, Content>>,
    /// The position in the bucket's list of changes at which the next `watch` continues.
    cursor: Option<String>,
    /// The receiver of the bucket's event notifications.
    webhook: Option<Webhook>,
    /// Words in a script's commands that are replaced by a value: `URL`, `BUCKET-AT-A`, `WEBHOOK`,
    /// and the names from `time=`.
    placeholders: BTreeMap<String, String>,
    /// The output of the commands in the current line.
    pub notes: Vec<String>,
}

impl Servers {
    /// Starts all servers, and waits until they are ready.
    pub async fn create(
        binary: PathBuf,
        layout: Layout,
        settings: GatewaySettings,
    ) -> Result<Self, DemoError> {
        let dir = tempfile::Builder::new().prefix("kvfs-demo-").tempdir();
        let mut servers = Self {
            running: BTreeMap::new(),
            dir: dir.map_err(DemoError::io("making a temporary directory"))?,
            binary,
            layout,
            settings,
            lines: command_lines(layout)?,
            objects: BTreeMap::new(),
            saved_objects: BTreeMap::new(),
            cursor: None,
            webhook: None,
            placeholders: BTreeMap::new(),
            notes: Vec::new(),
        };

        for name in Vec::from_iter(servers.lines.keys().copied()) {
            servers.start(name, &[])?;
        }
        for (name, process) in &mut servers.running {
            process.until_ready().await?;
            let placeholder = format!("BUCKET-AT-{}", name.to_uppercase());
            let bucket = format!("s3+http://{}/demo", process.address);
            servers.placeholders.insert(placeholder, bucket);
        }
        let url = format!("http://{}", servers.running[NAMES[0]].address);
        servers.placeholders.insert("URL".into(), url);
        Ok(servers)
    }

    /// Runs a line with one of [`VERBS`], and returns its response.
    pub async fn perform(&mut self, words: &Words, now_ms: u64) -> Result<String, DemoError> {
        let on = words.get("on").unwrap_or(NAMES[0]);
        if let Some(name) = words.get("time") {
            let seconds = domain::timestamp::rfc3339(now_ms);
            let time = format!("{}.{:03}Z", &seconds[..19], now_ms % 1000);
            self.placeholders.insert(name.into(), time);
        }
        match words.verb() {
            "kvfs" => self.command(on, words).await,
            "put" => self.put(on, words).await,
            "get" => self.get(on, words.word(1)?).await,
            "delete" => self.delete(on, words.word(1)?).await,
            "wait-backup" => self.wait_for_backup(on, now_ms).await,
            "snapshot" => self.snapshot(on, words.word(1)?).await,
            "rewind" => self.rewind(on, words.word(1)?).await,
            "fork" => self.fork(on, words.word(1)?, words.word(2)?).await,
            "watch" => self.watch(on).await,
            "mirror" => self.mirror(on).await,
            "webhook" => self.control_webhook(words.word(1)?).await,
            "received" => Ok(self.webhook()?.events().join(", ")),
            "lose" => self.lose(words.word(1)?, words.word(2)?),
            "chunk-sizes" => self.chunk_sizes(on, words.word(1)?).await,
            verb => {
                for name in words.word(1)?.split(',') {
                    match verb {
                        "start" => self.start(name, &[])?,
                        "await-restore" => self.start(name, &[("KVFS_AWAIT_RESTORE", "true")])?,
                        "kill" => self.kill(name).await?,
                        "wipe" => self.remove(name, "")?,
                        _ => self.remove(name, "kvfs-data")?,
                    }
                }
                Ok("done".into())
            }
        }
    }

    /// Runs a query that returns a number.
    pub async fn number(&self, words: &Words) -> Result<u64, DemoError> {
        let on = NAMES[0];
        match words.verb() {
            "files" => Ok(self.chunk_files(words.word(1)?)?.len() as u64),
            "shared" => self.shared(on, [words.word(1)?, words.word(2)?]).await,
            "distinct-chunks" => self.distinct_chunks(on).await,
            "events" => Ok(self.webhook()?.events().len() as u64),
            "waiting" => self.waiting(on).await,
            "objects" => {
                let objects = self.query(on, &["meta", "info"]).await?["objects"].as_u64();
                objects.ok_or_else(|| DemoError::deviation("the metadata has no count of objects"))
            }
            other => Err(format!("a demo of servers cannot use `{other}`").into()),
        }
    }

    /// Returns a shell command that does the same as `words`. Returns `None` for a `kvfs` line,
    /// which already is a shell command.
    pub fn shell(&self, words: &Words) -> Option<String> {
        let first = words.word(1).unwrap_or_default();
        Some(match words.verb() {
            "server" => self.shell_to_start("a"),
            "sites" => self.shell_to_start("a,b"),
            "servers" => self.shell_to_start("a,b,c"),
            "start" => self.shell_to_start(first),
            "await-restore" => format!("KVFS_AWAIT_RESTORE=true {}", self.shell_to_start(first)),
            "kill" => format!("kill -KILL $!   # on {first}"),
            "wipe" => format!("rm -r kvfs-data disk/kvfs   # on {first}"),
            "wipe-metadata" => format!("rm -r kvfs-data   # on {first}"),
            "put" => format!("kvfs put {first} demo/{first}"),
            "get" => format!("kvfs get demo/{first} - | cmp - {first}"),
            "delete" => format!("kvfs rm demo/{first}"),
            "wait-backup" => "kvfs meta history".into(),
            "snapshot" => format!("kvfs snapshot create demo {first}"),
            "rewind" => format!("kvfs restore demo --snapshot {first} --delete-new"),
            "fork" => format!("kvfs bucket fork {first} {}", words.word(2).ok()?),
            "watch" => "kvfs watch demo --after … --no-follow".into(),
            "mirror" => "kvfs mirror --from demo --to http://…/copy --delete --once".into(),
            "objects" => "kvfs meta info".into(),
            "files" => "find disk/kvfs/chunks -type f | wc -l".into(),
            "lose" => "rm disk/kvfs/chunks/*/*".into(),
            "chunk-sizes" => format!("kvfs inspect demo/{first} --output json"),
            "distinct-chunks" => "kvfs inspect demo/…   # for each object".into(),
            _ => return None,
        })
    }

    /// Checks that each acknowledged object reads back through each running server.
    pub async fn check_bodies(&mut self) -> Result<String, DemoError> {
        let objects: Vec<_> = self.objects.keys().cloned().collect();
        for server in Vec::from_iter(self.running.keys().cloned()) {
            for object in &objects {
                let found = self.get(&server, object).await?;
                if !found.ends_with("equal") {
                    return Err(DemoError::deviation(format!(
                        "{object} on {server}: {found}"
                    )));
                }
            }
        }
        let count = objects.len();
        Ok(format!(
            "{count} objects read back equal through each running server"
        ))
    }

    /// Checks that no running server has ended or logged an error. The logs include the time before
    /// any restart.
    pub fn check_logs(&mut self) -> Result<String, DemoError> {
        for (name, process) in &mut self.running {
            if process.status()?.is_some() {
                return Err(DemoError::deviation(format!("{name} ended on its own")));
            }
            if let Some(line) = process.log().lines().find(|line| line.contains("ERROR")) {
                return Err(DemoError::deviation(format!("{name} logged: {line}")));
            }
        }
        Ok("no server logged an error, and none ended on its own".into())
    }

    fn shell_to_start(&self, names: &str) -> String {
        let variables = environment::of_server(&self.settings).into_iter();
        let settings = variables.map(|(name, value)| name + "=" + &value + " ");
        let settings: String = settings.collect();
        let command = match self.layout {
            Layout::Cluster => "KVFS_CLUSTER_SECRET=… kvfs server --join a,b,c disk",
            Layout::Single | Layout::Sites => "kvfs server disk",
        };
        format!("{settings}{command} &   # on {names}")
    }

    /// Starts a server without waiting, because it may need an operator to become ready.
    fn start(&mut self, name: &str, settings: &[(&str, &str)]) -> Result<(), DemoError> {
        // Demos write little data and delete it afterwards, so they may run on a nearly full disk.
        let mut variables = vec![("KVFS_RESERVE_BYTES", "0")];
        // A server that is alone generates its secret. If it were given one, it would first wait
        // some seconds for other servers.
        if self.layout == Layout::Cluster {
            variables.push(("KVFS_CLUSTER_SECRET", SECRET));
        }
        variables.extend_from_slice(settings);

        let dir = self.stopped_machine(name)?;
        std::fs::create_dir_all(dir.join("disk")).map_err(DemoError::io("making a disk"))?;
        let launch = Launch {
            name: name.into(),
            binary: self.binary.clone(),
            wrapper: Vec::new(),
            arguments: self.lines[name].split(' ').map(String::from).collect(),
            variables: variables
                .iter()
                .map(|&(name, value)| (name.into(), value.into()))
                .chain(environment::of_server(&self.settings))
                .collect(),
            dir,
            logs: self.dir.path().into(),
        };
        self.running.insert(name.into(), launch.spawn()?);
        Ok(())
    }

    async fn kill(&mut self, name: &str) -> Result<(), DemoError> {
        let process = self.running.remove(name);
        let mut process = process.ok_or_else(|| format!("{name} does not run"))?;
        Ok(process.kill().await?)
    }

    fn remove(&self, name: &str, directory: &str) -> Result<(), DemoError> {
        let machine = self.stopped_machine(name)?;
        std::fs::remove_dir_all(machine.join(directory))
            .and_then(|()| std::fs::create_dir_all(machine))
            .map_err(DemoError::io(format!("removing the files of {name}")))
    }

    /// `kvfs ARGUMENTS`: runs the command. With `until=`, repeats it until it prints that text.
    async fn command(&mut self, on: &str, words: &Words) -> Result<String, DemoError> {
        let arguments: Vec<_> = words.plain[1..]
            .iter()
            .map(|word| self.placeholders.get(word).unwrap_or(word).as_str())
            .collect();
        let wanted = words.get("until").unwrap_or_default();
        let output = self
            .run_until(on, &arguments, |output| printed(output).contains(wanted))
            .await?;

        if let Some(file) = words.get("save") {
            std::fs::write(self.machine(on)?.join(file), &output.stdout)
                .map_err(DemoError::io("saving the output"))?;
            return Ok(exit_code(&output));
        }
        let text = printed(&output).replace(&self.dir.path().display().to_string(), "");
        let shown = text
            .lines()
            .filter(|line| !line.is_empty() && line.contains(wanted));
        self.notes.extend(shown.map(String::from));
        Ok(exit_code(&output))
    }

    async fn put(&mut self, on: &str, words: &Words) -> Result<String, DemoError> {
        let name = words.word(1)?;
        let content = Content::of(words)?;
        std::fs::write(
            self.machine(on)?.join(name),
            content.part(0, content.size()),
        )
        .map_err(DemoError::io("writing a file to upload"))?;

        let output = self
            .run(on, &["put", name, &format!("demo/{name}")])
            .await?;
        if !output.status.success() {
            return Ok(self.failure(&output));
        }
        self.objects.insert(name.into(), content);
        Ok("stored".into())
    }

    async fn get(&mut self, on: &str, name: &str) -> Result<String, DemoError> {
        let output = self.run(on, &["get", &format!("demo/{name}"), "-"]).await?;
        if !output.status.success() {
            return Ok(self.failure(&output));
        }
        let content = self.objects.get(name);
        let is_equal =
            content.is_some_and(|content| content.part(0, content.size()) == output.stdout);
        let verdict = if is_equal { "equal" } else { "DIFFERENT" };
        Ok(format!("{} bytes, {verdict}", output.stdout.len()))
    }

    async fn delete(&mut self, on: &str, name: &str) -> Result<String, DemoError> {
        let output = self.run(on, &["rm", &format!("demo/{name}")]).await?;
        if !output.status.success() {
            return Ok(self.failure(&output));
        }
        self.objects.remove(name);
        Ok("deleted".into())
    }

    /// Waits until the metadata backup on the data disks contains all changes from before `now_ms`.
    async fn wait_for_backup(&self, on: &str, now_ms: u64) -> Result<String, DemoError> {
        // The backup's time advances only when the metadata changes. So create a bucket, or an idle
        // store would never report a time after `now_ms`.
        self.run(on, &["bucket", "create", &format!("after-{now_ms}")])
            .await?;
        let now = domain::timestamp::rfc3339(now_ms);
        let has_all = |output: &Output| {
            let history: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            history["on_nodes"]["log_time"].as_str() > Some(&now)
        };
        self.run_until(on, &["meta", "history", "--output", "json"], has_all)
            .await?;
        Ok("the disks have all changes".into())
    }

    async fn run_until(
        &self,
        on: &str,
        arguments: &[&str],
        holds: impl Fn(&Output) -> bool,
    ) -> Result<Output, DemoError> {
        let deadline = Instant::now() + OUTPUT_WITHIN;
        loop {
            let output = self.run(on, arguments).await?;
            if holds(&output) {
                return Ok(output);
            }
            if Instant::now() > deadline {
                let last = printed(&output);
                return Err(DemoError::deviation(format!("timed out after: {last}")));
            }
            // waits: for the output, within a deadline
            tokio::time::sleep(REPEAT_EVERY).await;
        }
    }

    /// Runs a command with `--output json`, and returns what it has printed. Ignores the exit code,
    /// because that of `kvfs status` is not 0 for a store with one disk.
    async fn query(&self, on: &str, arguments: &[&str]) -> Result<Value, DemoError> {
        let arguments = [arguments, &["--output", "json"]].concat();
        let output = self.run(on, &arguments).await?;
        let value = json_values(&output).into_iter().next();
        value.ok_or_else(|| DemoError::deviation(printed(&output)))
    }

    async fn run(&self, on: &str, arguments: &[&str]) -> Result<Output, DemoError> {
        let output = self.prepare(on, arguments)?.output().await;
        output.map_err(DemoError::io("running kvfs"))
    }

    /// Returns a `kvfs` command that will run on the machine of the server `on`.
    fn prepare(&self, on: &str, arguments: &[&str]) -> Result<Command, DemoError> {
        let mut command = Command::new(&self.binary);
        command
            .args(arguments)
            .current_dir(self.machine(on)?)
            .env_clear()
            // Name the client file explicitly. Otherwise, while it is missing, a command could find
            // another store on this machine.
            .env("KVFS_CLIENT", "kvfs-data/client.toml")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        if matches!(
            arguments,
            ["backup", ..] | ["cluster", "recover", "--from", ..]
        ) {
            command.env("KVFS_CLUSTER_SECRET", SECRET);
        }
        Ok(command)
    }

    /// Shows the output of a command, and returns `done` if the command has succeeded.
    fn response(&mut self, output: &Output, done: &str) -> String {
        if !output.status.success() {
            return self.failure(output);
        }
        self.notes.extend(printed(output).lines().map(String::from));
        done.into()
    }

    fn failure(&mut self, output: &Output) -> String {
        let error = String::from_utf8_lossy(&output.stderr);
        self.notes.extend(error.lines().map(String::from));
        exit_code(output)
    }

    fn machine(&self, name: &str) -> Result<PathBuf, DemoError> {
        if !self.lines.contains_key(name) {
            return Err(format!("this demo has no server `{name}`").into());
        }
        Ok(self.dir.path().join(name))
    }

    fn stopped_machine(&self, name: &str) -> Result<PathBuf, DemoError> {
        if self.running.contains_key(name) {
            return Err(format!("{name} is running: kill it first").into());
        }
        self.machine(name)
    }
}

fn command_lines(layout: Layout) -> Result<BTreeMap<&'static str, String>, DemoError> {
    let peers = [free_address()?, free_address()?, free_address()?];
    let (count, join) = match layout {
        Layout::Single => (1, String::new()),
        Layout::Cluster => (3, format!(" --join {}", peers.join(","))),
        Layout::Sites => (2, String::new()),
    };
    let lines = NAMES
        .into_iter()
        .zip(peers)
        .take(count)
        .map(|(name, peer)| {
            let ports = format!("--addr {} --cluster-addr {peer}", free_address()?);
            Ok((name, format!("server --name {name} {ports}{join} disk")))
        });
    lines.collect()
}

fn free_address() -> Result<String, DemoError> {
    let port = free_port().map_err(DemoError::io("finding free ports"))?;
    Ok(format!("127.0.0.1:{port}"))
}

/// Returns the output of a command, and its error without the lines of progress before it.
fn printed(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let error = stderr.find("error: ").map_or("", |at| &stderr[at..]);
    String::from_utf8_lossy(&output.stdout).into_owned() + error
}

/// Returns the JSON values that a command has printed.
fn json_values(output: &Output) -> Vec<Value> {
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    values.map_while(Result::ok).collect()
}

fn exit_code(output: &Output) -> String {
    match output.status.code() {
        Some(code) => format!("exit code {code}"),
        None => output.status.to_string(),
    }
}
