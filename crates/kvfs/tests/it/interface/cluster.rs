//! The processes whose interface is observed, and requests to them with the right credentials.

use std::collections::BTreeMap;
use std::process::Output;

use bootstrap::Process;
use domain::ChunkId;
use tempfile::TempDir;

use super::server::Server;
use crate::support::{self, HttpResponse, SECRETS, exchange, kvfs};

/// The admin token and the key that signs URLs. Without a cluster secret, data nodes accept plain
/// requests.
const CREDENTIALS: [(&str, &str); 2] = [SECRETS[1], SECRETS[2]];

/// Content of the local file `file`, and of the chunk `{id}`.
pub const CONTENT: &str = "content";

/// Three registered data nodes `dn`, `dn2` and `dn3`, a `spare` one, a `coord` and an `edge`.
pub struct Cluster {
    dir: TempDir,
    processes: BTreeMap<String, Process>,
    /// The text for each placeholder.
    values: BTreeMap<String, String>,
    /// A separate `kvfs up`, with the name `up`.
    up: Option<harness::RoleCluster>,
    /// A separate `kvfs server`, with the name `server`.
    server: Option<Server>,
}

impl Cluster {
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), CONTENT).unwrap();
        std::fs::write(dir.path().join("master.key"), "k".repeat(32)).unwrap();
        // Smaller objects are stored as copies, even if a put asks for stripes.
        std::fs::write(dir.path().join("large"), support::noise(1 << 20, 1)).unwrap();
        let id = ChunkId::of(CONTENT.as_bytes()).to_hex();
        let values = [
            ("bucket", "photos"),
            ("key", "cat"),
            ("id", &id),
            (
                "idx",
                &u8::from_str_radix(&id[..2], 16).unwrap().to_string(),
            ),
            ("token", SECRETS[1].1),
        ];
        let mut cluster = Self {
            dir,
            processes: BTreeMap::new(),
            values: values.map(|(name, text)| (name.into(), text.into())).into(),
            up: None,
            server: None,
        };

        for name in ["dn", "dn2", "dn3", "spare"] {
            cluster.launch(name, &format!("dn --id {name} --data-dir {name}"));
        }
        cluster.launch("coord", "coord --dns {dn},{dn2},{dn3} --data-dir meta");
        cluster.launch("edge", "edge --coord-url {coord}");
        cluster
    }

    /// Starts a server, like [`Cluster::command`]. The placeholder `{name}` then stands for its
    /// address. `{disks}` stands for the directories of `TEST_DISKS`.
    pub fn launch(&mut self, name: &str, command: &str) {
        let command = command.replace(" {disks}", &support::create_chosen_disks(self.dir.path()));
        let words = self.words(&format!("{command} --addr 127.0.0.1:0"));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let mut variables: Vec<_> = words
            .iter()
            .map_while(|word| word.split_once('='))
            .collect();
        let arguments = &words[variables.len()..];
        variables.extend(CREDENTIALS);
        let process = support::start(self.dir.path(), name, arguments, &variables);
        self.define(name, &process.address);
        self.processes.insert(name.into(), process);
    }

    pub fn start_up(&mut self) {
        self.up = Some(support::up());
    }

    pub fn start_server(&mut self) {
        self.server = Some(Server::start(self.dir.path()));
    }

    pub fn stop(&mut self, name: &str) {
        support::stop(self.processes.remove(name).unwrap());
    }

    /// Creates a file, and its directory.
    pub fn create(&self, path: &str, text: &str) {
        let path = self.dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub fn make_dir(&self, path: &str) {
        std::fs::create_dir_all(self.dir.path().join(path)).unwrap();
    }

    /// Copies a file of a saved store of an earlier release to `golden`.
    pub fn copy_golden(&self, path: &str) {
        let from = format!("{}/tests/formats/{path}", env!("CARGO_MANIFEST_DIR"));
        std::fs::copy(from, self.dir.path().join("golden")).unwrap();
    }

    /// Makes the placeholder `{name}` stand for `text`.
    pub fn define(&mut self, name: &str, text: &str) {
        self.values.insert(name.into(), text.into());
    }

    /// Runs `kvfs` with JSON output. Leading words such as `NAME=value` are variables.
    pub fn command(&self, line: &str) -> Output {
        let words = self.words(line);
        let variables = words.iter().map_while(|word| word.split_once('='));
        let mut command = kvfs(self.dir.path());

        // Without these variables, commands use the client file of `kvfs up`.
        if let Some(edge) = self.processes.get("edge") {
            command.env("KVFS_ENDPOINT", &edge.address);
        }
        if !self.processes.contains_key("up") {
            command.envs(CREDENTIALS);
        }

        command
            .envs(variables.clone())
            .args(&words[variables.count()..])
            .args(["--output", "json"])
            .output()
            .unwrap()
    }

    /// Sends a request to the process `name`. It is signed for the native API, and has the admin
    /// token or the session that the path needs.
    pub fn request(&self, name: &str, method: &str, target: &str, body: &str) -> HttpResponse {
        let (address, token, url_key) = match (name, &self.up, &self.server) {
            ("server", _, Some(it)) => (&it.process.address, SECRETS[1].1, &*it.url_key),
            ("up", Some(up), _) => (&up.edge().address, &*up.admin_token, &*up.url_secret),
            _ => (&self.values[name], SECRETS[1].1, SECRETS[2].1),
        };

        let mut target = self.fill(target);
        let path = target.split('?').next().unwrap().to_owned();
        let bearer = if path.contains("/admin/") || (name == "server" && path == "/metrics") {
            Some(token.to_owned())
        } else if path == web::LINK {
            let login = serde_json::json!({ "token": token }).to_string();
            let response = exchange(address, "POST", web::SESSION, &[], login.as_bytes());
            response.json()["session"].as_str().map(String::from)
        } else {
            let expiry = i64::from(u32::MAX);
            let signature =
                domain::urlkey::sign(url_key.as_bytes(), method, path.as_bytes(), expiry);
            target.push(if target == path { '?' } else { '&' });
            target += &format!("kid=v1&sig={signature}&exp={expiry}");
            None
        };

        let bearer = bearer.map(|token| format!("Bearer {token}"));
        let headers: Vec<_> = bearer
            .iter()
            .map(|value| ("Authorization", &**value))
            .collect();
        exchange(
            address,
            method,
            &target,
            &headers,
            self.fill(body).as_bytes(),
        )
    }

    /// Sends a request without a body, and returns the status and the header `Allow`. The names
    /// `server-peer` and `server-disk` are the two kinds of host on the cluster port of `server`.
    pub fn probe(&self, name: &str, method: &str, path: &str) -> (u16, String) {
        match (name, &self.server) {
            ("server-peer", Some(server)) => server.ask_as_peer(method, &self.fill(path)),
            ("server-disk", Some(server)) => server.ask_disk(method, &self.fill(path)),
            _ => {
                let response = self.request(name, method, path, "");
                (response.status, response.header("Allow"))
            }
        }
    }

    fn words(&self, line: &str) -> Vec<String> {
        line.split_whitespace()
            .map(|word| self.fill(word))
            .collect()
    }

    fn fill(&self, text: &str) -> String {
        self.values.iter().fold(text.into(), |text, (name, value)| {
            text.replace(&format!("{{{name}}}"), value)
        })
    }
}
