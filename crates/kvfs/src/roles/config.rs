//! The settings of `up`, `dn`, `coord` and `edge`.

use bootstrap::server::is_loopback;
use bootstrap::settings::Sources;
use bootstrap::sizes::Size;
use cli::link;
use http::HeaderValue;
use server::config::{CoordinatorConfig, FixedPeers, GatewayConfig, Member, Secrets};
use server::data_dir::{DataDir, node_name};
use server::{Config, Peers};

use super::go_settings;
use crate::settings::gateway::gateway;
use crate::settings::parts::{self, OLD_SECRET, finish};
use crate::settings::role_reader::RoleReader;
use crate::settings::tls::{self, TlsFiles};
use crate::settings::{Read, Settings, declared, election};

/// Reads the settings of `up`.
pub fn up(sources: Sources) -> Read {
    let mut reader = RoleReader::new(declared::UP, sources);
    let addr = parts::listener(&mut reader, "ADDR");
    let data_dir = DataDir::real(parts::directory(&mut reader));
    let nodes: u32 = reader.number("NODES", "a number of data nodes, 1 to 100");
    let ready_file = reader.path("READY_FILE");
    let objects = parts::objects(&mut reader);
    let mut coordinator = parts::coordinator(&mut reader, &data_dir.meta());
    // Keep all nodes of earlier starts, because they may have the only copies of some chunks.
    coordinator.loops.nodes = (1..=nodes.min(100).max(data_dir.nodes()))
        .map(node_name)
        .collect();
    coordinator.loops.copies = objects.copies;
    if !(1..=100).contains(&nodes) {
        reader.problem(
            "NODES",
            &nodes.to_string(),
            "a number of data nodes, 1 to 100",
        );
    } else if u32::from(objects.copies) > nodes {
        let remedy = format!(
            "at most the number of data nodes, which is {nodes}: raise --nodes or lower --replicas"
        );
        reader.problem("REPLICAS", &objects.copies.to_string(), &remedy);
    }

    let config = Config {
        addr,
        disks: coordinator
            .loops
            .nodes
            .iter()
            .map(|name| data_dir.node(name))
            .collect(),
        data_dir: data_dir.path,
        nodes: dn::Options {
            // The nodes run in the gateway's process and share its memory, so the gateway's budget
            // is their limit too.
            write_budget_bytes: objects.budget_bytes as u64,
            ..parts::nodes(&mut reader)
        },
        coordinator: Some(coordinator),
        objects: Some(objects),
        gateway: Some(gateway(&mut reader, false)),
        metrics: parts::metrics_access(&mut reader),
        secrets: Secrets {
            old: reader.reader.secret(OLD_SECRET),
            ..Secrets::default()
        },
        ..Config::default()
    };
    finish(
        reader,
        Settings {
            config,
            ready_file,
            ..Settings::default()
        },
    )
}

/// Reads the settings of a data node.
pub fn dn(sources: Sources) -> Read {
    let mut reader = RoleReader::new(declared::DN, sources);
    let id = reader.text("ID");
    let mut settings = common(
        &mut reader,
        "every user of this machine can read, write and delete chunks",
    );
    let data_dir = parts::directory(&mut reader);
    let Size::<u64>(queue) = reader.number("QUEUE_BYTES", "a size such as 256MiB");

    for (name, missing) in [
        ("ID", id.is_empty()),
        ("DATA_DIR", data_dir.as_os_str().is_empty()),
    ] {
        if missing {
            reader.problem(name, "", &format!("a value: DN_{name} is required"));
        }
    }

    // Refuse this setting of the older Go program. If it were ignored, the operator would assume
    // that the node scrubs at this interval.
    if let Some(value) = reader.reader.optional("DN_SCRUB_INTERVAL") {
        reader.problem(
            "SCRUB_INTERVAL",
            &value,
            "no value: coordinators verify all nodes, see COORD_SCRUB_PERIOD",
        );
    }
    let labels = domain::registry::NodeLabels {
        domain: Some(reader.text("DOMAIN")).filter(|domain| !domain.is_empty()),
        ..Default::default()
    };
    if let Some(domain) = labels
        .domain
        .as_ref()
        .filter(|_| labels.problem().is_some())
    {
        reader.problem(
            "DOMAIN",
            domain,
            "at most 64 letters, digits, '.', '_', '-', '/' or ':'",
        );
    }
    settings.config.nodes = dn::Options {
        domain: labels.domain,
        write_budget_bytes: queue,
        ..parts::nodes(&mut reader)
    };
    settings.config.disks = vec![data_dir];
    finish(reader, settings)
}

/// Reads the settings of a coordinator.
pub fn coord(sources: Sources) -> Read {
    let mut reader = RoleReader::new(declared::COORD, sources);
    go_settings::apply(&mut reader, true);
    let mut settings = common(
        &mut reader,
        "every user of this machine can change the metadata",
    );
    let Settings { config, tls, .. } = &mut settings;
    config.data_dir = parts::directory(&mut reader);
    let mut coordinator = parts::coordinator(&mut reader, &config.data_dir);

    tls.nodes = link::link_files(&mut reader.reader, "COORD_DN");
    tls.coords = link::link_files(&mut reader.reader, "COORD_PEER");
    let to_nodes = ("COORD_DN_TLS_CA", tls.nodes.is_some());
    coordinator.loops.nodes = addresses(&mut reader, "DNS", to_nodes);
    config.secrets.url_key = reader.reader.secret("EDGE_URLKEY_SECRET");
    let member = member(&mut reader, ("COORD_PEER_TLS_CA", tls), &mut coordinator);
    if member.is_some() && config.secrets.cluster.is_none() {
        let remedy = "KVFS_CLUSTER_SECRET set in every process: each coordinator must be able to \
            decrypt the keys that the others have stored";
        reader.problem("SELF_URL", "", remedy);
    }

    config.coordinator = Some(coordinator);
    config.peers = Peers::Fixed(FixedPeers {
        coordinators: Vec::new(),
        member,
    });
    finish(reader, settings)
}

/// Reads the settings of a gateway.
pub fn edge(sources: Sources) -> Read {
    let mut reader = RoleReader::new(declared::EDGE, sources);
    let mut settings = common(
        &mut reader,
        "requests to data nodes and coordinators are not signed",
    );
    let Settings { config, tls, .. } = &mut settings;
    tls.nodes = link::link_files(&mut reader.reader, "EDGE_DN");
    tls.coords = link::link_files(&mut reader.reader, "EDGE_COORD");
    let to_nodes = ("EDGE_DN_TLS_CA", tls.nodes.is_some());
    let to_coords = ("EDGE_COORD_TLS_CA", tls.coords.is_some());
    let coord_urls = addresses(&mut reader, "COORD_URL", to_coords);
    go_settings::apply(&mut reader, coord_urls.is_empty());
    config.data_dir = parts::directory(&mut reader);
    let mut objects = parts::objects(&mut reader);
    objects.lookup_ttl = reader.duration("COORD_LOOKUP_CACHE_TTL");
    let mut coordinator = parts::coordinator(&mut reader, &config.data_dir);
    coordinator.loops.nodes = addresses(&mut reader, "DNS", to_nodes);
    coordinator.loops.copies = objects.copies;
    let skip_auth = reader.switch("SKIP_AUTH");
    config.secrets.url_key = reader.reader.secret("EDGE_URLKEY_SECRET");
    if skip_auth && !is_loopback(&config.addr) {
        reader.problem(
            "SKIP_AUTH",
            "1",
            "0, unless the gateway listens on loopback only",
        );
    }

    if coord_urls.is_empty()
        && !coordinator.loops.nodes.is_empty()
        && coordinator.loops.nodes.len() < usize::from(objects.copies)
    {
        let remedy = format!(
            "at most the number of data nodes in EDGE_DNS, which is {}: name more nodes, or lower \
            EDGE_REPLICAS",
            coordinator.loops.nodes.len()
        );
        reader.problem("REPLICAS", &objects.copies.to_string(), &remedy);
    }

    let member = member(&mut reader, ("EDGE_COORD_TLS_CA", tls), &mut coordinator);
    if member.is_some() && !coord_urls.is_empty() {
        let remedy =
            "no value together with EDGE_COORD_URL: a gateway either uses coordinators or is one";
        reader.problem("SELF_URL", "", remedy);
    }

    if member.is_some() && config.secrets.cluster.is_none() {
        let remedy = "KVFS_CLUSTER_SECRET set in every process: the gateways' coordinators talk to \
        each other";
        reader.problem("SELF_URL", "", remedy);
    }

    if skip_auth {
        let warning =
            "EDGE_SKIP_AUTH is set: every user of this machine can read and write all objects";
        config.warnings.push(warning.into());
    } else if coord_urls.is_empty() && config.secrets.url_key.is_none() {
        let warning =
            "no EDGE_URLKEY_SECRET: if the registry has no key yet, all requests are refused";
        config.warnings.push(warning.into());
    }

    config.objects = Some(objects);
    config.gateway = Some(GatewayConfig {
        skips_auth: skip_auth,
        writes_go_to: writes_go_to(&mut reader),
        ..gateway(&mut reader, tls.server.is_some())
    });
    config.coordinator = coord_urls.is_empty().then_some(coordinator);
    config.peers = Peers::Fixed(FixedPeers {
        coordinators: coord_urls,
        member,
    });

    finish(reader, settings)
}

/// Reads the URL that a read-only gateway refers writers to.
fn writes_go_to(reader: &mut RoleReader) -> Option<HeaderValue> {
    let role = reader.text("ROLE");
    let primary = reader.text("PRIMARY_URL");
    match role.as_str() {
        "primary" => return None,
        "follower" => {}
        _ => reader.problem(
            "ROLE",
            &role,
            "primary, which accepts writes, or follower, which refuses them",
        ),
    }

    if primary.is_empty() {
        let remedy =
            "the URL of a gateway that accepts writes: EDGE_ROLE=follower sends writers there";
        reader.problem("PRIMARY_URL", "", remedy);
    }

    let url = HeaderValue::from_str(&primary).ok();
    if url.is_none() {
        reader.problem("PRIMARY_URL", &primary, "a URL such as http://gateway:8000");
    }

    url
}

/// Reads the listener and the secrets. `risk` describes the danger of running this role without a
/// cluster secret.
fn common(reader: &mut RoleReader, risk: &str) -> Settings {
    let addr = &parts::listener(reader, "ADDR");
    let cluster_secret = reader.reader.secret("KVFS_CLUSTER_SECRET");
    let admin_token = reader.reader.secret("KVFS_ADMIN_TOKEN");
    let insecure_admin = reader.reader.flag("KVFS_INSECURE_ADMIN", false);
    if !is_loopback(addr) && cluster_secret.is_none() {
        let remedy = "a loopback address, or KVFS_CLUSTER_SECRET (16 bytes or more) set in every \
        process of the cluster";
        reader.problem("ADDR", addr, remedy);
    }

    if insecure_admin && !is_loopback(addr) {
        reader.reader.problem(
            "KVFS_INSECURE_ADMIN",
            "1",
            "0, unless the process listens on loopback only",
        );
    }

    let tls = TlsFiles {
        server: tls::server_files(&mut reader.reader, reader.role.prefix),
        ..TlsFiles::default()
    };

    let warning = cluster_secret
        .is_none()
        .then(|| format!("no KVFS_CLUSTER_SECRET: {risk}"));
    let config = Config {
        addr: addr.clone(),
        metrics: parts::metrics_access(reader),
        warnings: Vec::from_iter(warning),
        secrets: Secrets {
            key_service: None,
            start_check: None,
            cluster: cluster_secret,
            old: reader.reader.secret(OLD_SECRET),
            admin_token,
            is_admin_open: insecure_admin,
            url_key: None,
        },
        ..Config::default()
    };
    Settings {
        config,
        tls,
        ready_file: reader.path("READY_FILE"),
        ..Settings::default()
    }
}

/// Reads `…_SELF_URL` and `…_PEERS`, and gives the coordinator the timers of its group.
fn member(
    reader: &mut RoleReader,
    (ca_name, tls): (&str, &TlsFiles),
    coordinator: &mut CoordinatorConfig,
) -> Option<Member> {
    let role = reader.role.prefix;
    let secure = tls.coords.is_some();
    let peers = addresses(reader, "PEERS", (ca_name, secure));
    let own = addresses(reader, "SELF_URL", (ca_name, secure));
    if !own.is_empty() && secure != tls.server.is_some() {
        let remedy = format!(
            "both {role}_TLS_CERT and {ca_name}, or neither: coordinators reach each other by one \
            kind of link"
        );
        reader.problem("SELF_URL", &own.join(","), &remedy);
    }

    let timers = election::timers(reader, !own.is_empty());
    if !own.is_empty() {
        coordinator.group.timers = timers;
    }
    let shown = own.join(",");
    match own.as_slice() {
        [] if peers.is_empty() => None,
        [own] if peers.is_empty() || peers.contains(own) => Some(Member {
            own: own.clone(),
            peers,
        }),
        [_] => {
            let remedy = format!("an address that {role}_PEERS lists too, written the same way");
            reader.problem("SELF_URL", &shown, &remedy);
            None
        }
        _ => {
            let remedy = "one address: how the other coordinators reach this one, as the list of \
            peers has it";
            reader.problem("SELF_URL", &shown, remedy);
            None
        }
    }
}

/// Reads a list of `host:port`, with or without a scheme. Removes blanks and duplicates.
fn addresses(reader: &mut RoleReader, name: &str, (ca_name, secure): (&str, bool)) -> Vec<String> {
    let mut list: Vec<String> = Vec::new();
    for entry in reader
        .text(name)
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let address = match link::bare(entry, secure, ca_name) {
            Ok(address) => address,
            Err(expected) => {
                reader.problem(name, entry, &expected);
                continue;
            }
        };
        let port = address
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty())
            .map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(1..))) || address.contains('/') {
            reader.problem(
                name,
                entry,
                "host:port, or a list of them separated by commas",
            );
        } else if !list.iter().any(|known| known == address) {
            list.push(address.to_string());
        }
    }

    list
}
