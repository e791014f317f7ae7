//! S3: conformance, real clients, races, lists, speed, and an upgrade without downtime.

mod clients;
mod compose;
mod conformance;
mod delivery;
mod first_minute;
mod lists;
mod minio;
pub(crate) mod programs;
mod upgrade;

use std::path::PathBuf;

use needs::Need;

use crate::coordinators::race;
use crate::hostile_input::fuzz;
use crate::report::run;
use crate::section::Section;

const MINIO: Need = Need::Variable("MINIO", "the server of MinIO");

/// Returns the sections of this suite.
pub fn sections() -> Vec<Section> {
    let mut sections = vec![
        Section::long("conformance", "ceph/s3-tests on `kvfs server`", |_| {
            run(conformance::run(&path_in("S3_TESTS")))
        })
        .needs(&[Need::Variable("S3_TESTS", "a checkout of ceph/s3-tests")]),
        Section::test(
            "clients",
            "the usual cycle of each client, against three servers",
            |quick| run(clients::run(quick)),
        )
        .needs(&[
            Need::Program("aws"),
            Need::Program("rclone"),
            Need::Program("restic"),
            Need::Python("boto3"),
        ]),
        Section::long(
            "members",
            "each member of botocore's model has its effect, or is refused",
            |quick| run(programs::members(quick)),
        )
        .needs(&[Need::Python("boto3")]),
        Section::long(
            "common-runtime",
            "awscrt reads an empty object, and each checksum of botocore's model works",
            |_| run(programs::common_runtime()),
        )
        .needs(&[Need::Python("ensurepip")]),
        Section::long(
            "applications",
            "mc, OpenTofu, minio-js, the JavaScript SDK and django-storages",
            |_| run(programs::applications()),
        )
        .needs(&[
            Need::Program("mc"),
            Need::Program("tofu"),
            Need::Program("npm"),
            Need::Variable("TOFU_PLUGINS", "a directory with the AWS provider"),
        ]),
        Section::long(
            "proxies",
            "a browser uploads through nginx and Traefik, as the manual sets them up",
            |_| run(programs::proxies()),
        )
        .needs(&[
            Need::Program("nginx"),
            Need::Program("traefik"),
            Need::Program("chromium"),
        ]),
        Section::long("differences", "the same requests to MinIO", |_| {
            run(programs::differences())
        })
        .needs(&[MINIO]),
        Section::long(
            "import",
            "from another kvfs, killed while a client writes",
            |_| run(programs::script("import_live.py kvfs")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "import-faults",
            "from a mock that throttles, redirects and stalls",
            |_| run(programs::script("import_mock.py")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::long(
            "import-minio",
            "from MinIO, killed while a client writes",
            |_| run(programs::script("import_live.py minio")),
        )
        .needs(&[Need::Python("boto3"), Need::Program("mc"), MINIO]),
        Section::long(
            "import-garage",
            "from Garage, killed while a client writes",
            |_| run(programs::script("import_live.py garage")),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Variable("GARAGE", "the program of Garage"),
        ]),
        Section::bench(
            "import-speed",
            "compared with `rclone sync`, and its memory",
            |_| run(programs::script("import_speed.py")),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Program("rclone"),
            Need::Program("time"),
            MINIO,
        ]),
        Section::test(
            "restores",
            "a restore checks its plan, loses nothing, and can be undone during writes",
            |_| run(programs::restores()),
        )
        .needs(&[Need::Python("boto3")]),
        Section::long(
            "history",
            "a restic repository is destroyed and restored; rights, limits and webhooks",
            |_| run(programs::script("history.py")),
        )
        .needs(&[Need::Python("boto3"), Need::Program("restic")]),
        Section::long(
            "events",
            "each put reaches a webhook, while gateways, leaders and the webhook fail",
            |quick| run(delivery::run(quick)),
        ),
        Section::long(
            "events-mc",
            "`mc watch`, `mc event` and `mc mirror --watch`",
            |_| run(programs::events_mc()),
        )
        .needs(&[Need::Python("boto3"), Need::Conda("mc")]),
        Section::long(
            "events-powertools",
            "AWS's Powertools for Python parse each kind of event",
            |_| run(programs::events_powertools()),
        )
        .needs(&[Need::Python("ensurepip")]),
        Section::test(
            "webhooks",
            "odd responses, redirects, tokens, authorities and a proxy",
            |_| run(programs::script("webhooks.py")),
        )
        .needs(&[Need::Python("boto3"), Need::Program("openssl")]),
        Section::test(
            "reports",
            "the events of administrators, the use of keys, and the recovery of a history",
            |_| run(programs::script("reports.py")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::long("mirror", "to another kvfs, with kills on all sides", |_| {
            run(programs::script("mirror_live.py kvfs 3"))
        })
        .needs(&[Need::Python("boto3"), Need::Program("rclone")]),
        Section::long("mirror-minio", "to MinIO, with kills on all sides", |_| {
            run(programs::script("mirror_live.py minio 15"))
        })
        .needs(&[Need::Python("boto3"), Need::Program("rclone"), MINIO]),
        Section::test(
            "import-protections",
            "a copy is as private and as encrypted as its source",
            |_| run(programs::script("import_protections.py")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "mirror-recovery",
            "failed objects are tried again, and newer copies survive a restore",
            |quick| {
                run(programs::script(if quick {
                    "mirror_recovery.py"
                } else {
                    "mirror_recovery.py long"
                }))
            },
        )
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "round-trip",
            "odd objects to a mock with the rules of AWS and R2, and back",
            |_| run(programs::script("mirror_round_trip.py aws r2")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::long(
            "round-trip-stores",
            "odd objects to MinIO, Garage and SeaweedFS, and back",
            |_| {
                run(programs::script(
                    "mirror_round_trip.py minio garage seaweed",
                ))
            },
        )
        .needs(&[
            Need::Python("boto3"),
            MINIO,
            Need::Variable("GARAGE", "the program of Garage"),
            Need::Variable("WEED", "the program of SeaweedFS"),
        ]),
        Section::test(
            "encryption",
            "no plaintext on disk, keys and their roots, recovery, the format",
            |_| run(programs::script("encryption.py")),
        )
        .needs(&[Need::Python("boto3"), Need::Python("cryptography")]),
        Section::long(
            "encrypting-clients",
            "OpenTofu, the Docker registry, rclone and pyarrow",
            |_| run(programs::script("encrypting_clients.py")),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Program("tofu"),
            Need::Program("docker-registry"),
            Need::Program("rclone"),
        ]),
        Section::test(
            "identities",
            "users, `kvfs apply` and temporary credentials",
            |_| run(programs::script("identities.py")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "ended-access",
            "each credential against each way to end it, at each route of three servers",
            |quick| {
                run(programs::script(if quick {
                    "ended_access.py"
                } else {
                    "ended_access.py long"
                }))
            },
        )
        .needs(&[Need::Python("boto3"), Need::Python("cryptography")]),
        Section::long(
            "upgraded-access",
            "policies and live credentials keep their meaning in a rolling upgrade",
            |_| run(programs::upgraded_access(path_in("KVFS_OLD_BIN"))),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Python("cryptography"),
            Need::Variable("KVFS_OLD_BIN", "a kvfs of the release 9fb3279"),
        ]),
        Section::test(
            "user-check",
            "`kvfs user check` agrees with real requests, for generated policies",
            |quick| {
                run(programs::script(if quick {
                    "user_check.py 10"
                } else {
                    "user_check.py 150"
                }))
            },
        )
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "providers",
            "the defaults of common OIDC providers, in a mock",
            |_| run(programs::providers()),
        )
        .needs(&[Need::Python("boto3"), Need::Python("cryptography")]),
        Section::long(
            "opentofu",
            "OpenTofu creates and destroys users, roles and policies",
            |_| run(programs::opentofu()),
        )
        .needs(&[Need::Conda("tofu")]),
        Section::long(
            "ansible",
            "Ansible creates and destroys users, roles and policies",
            |_| run(programs::ansible()),
        )
        .needs(&[Need::Python("ensurepip")]),
        Section::long(
            "single-sign-on",
            "a real OIDC provider, the console in Chromium, and tokens for boto3",
            |_| run(programs::script("single_sign_on.py")),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Program("npm"),
            Need::Program("chromedriver"),
        ]),
        Section::bench("identity-speed", "users compared with an account", |_| {
            run(programs::script("identity_speed.py"))
        })
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "one-server",
            "`kvfs server` with the variables of MinIO",
            |_| run(programs::script("one_server.py")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::test(
            "compose",
            "each server of our compose files has a named volume",
            |_| compose::volumes(),
        )
        .needs(&[Need::Compose]),
        Section::test(
            "container-volumes",
            "a new container finds the store on its volumes",
            |_| run(programs::script("container_volumes.py")),
        )
        .needs(&[
            Need::Mounts,
            Need::Namespaces,
            Need::Python("secrets"),
            Need::Program("pgrep"),
        ]),
        Section::long(
            "container-users",
            "giving up root never stops a start",
            |_| run(programs::script("container_users.py")),
        )
        .needs(&[
            Need::Mounts,
            Need::Namespaces,
            Need::Python("secrets"),
            Need::Program("pgrep"),
            Need::Fuse,
        ]),
        Section::long(
            "three-servers",
            "servers join, fail, move and leave under load",
            |_| run(programs::script("three_servers.py")),
        )
        .needs(&[Need::Python("boto3")]),
        Section::long(
            "machines",
            "the same in network namespaces, as root",
            |_| run(programs::script("three_servers.py namespaces")),
        )
        .needs(&[Need::Python("boto3"), Need::Namespaces, Need::Program("ip")]),
        Section::long("chart", "what the values of the chart render", |_| {
            run(programs::script("chart.py"))
        })
        .needs(&[Need::Program("helm")]),
        Section::long(
            "helm",
            "the chart in an API server, and its pods as processes, as root",
            |_| run(programs::script("helm.py namespaces")),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Namespaces,
            Need::Program("helm"),
            Need::Program("etcd"),
            Need::Program("kube-apiserver"),
        ]),
        Section::long(
            "rollout",
            "upgrades of the chart while a server fails",
            |_| run(programs::script("rollout.py")),
        )
        .needs(&[
            Need::Python("boto3"),
            Need::Program("helm"),
            Need::Program("etcd"),
            Need::Program("kube-apiserver"),
            Need::Program("kube-controller-manager"),
        ]),
        Section::long("races", "fifty conditional writers, one winner", |quick| {
            run(race::over_s3(quick))
        }),
        Section::long("lists", "a million keys, listed while others write", |_| {
            run(lists::run())
        })
        .with_goals(),
        Section::long(
            "first-minute",
            "from `kvfs up` to a stored file, as the terminal says",
            |_| run(first_minute::run()),
        )
        .needs(&[Need::Namespaces, Need::Program("aws")]),
        Section::long("fuzz", "a million inputs for each target", |_| {
            fuzz::run_in("s3", 15)
        }),
        Section::long("upgrade", "each process replaced under load", |_| {
            run(upgrade::run(&path_in("KVFS_OLD_BIN")))
        })
        .needs(&[Need::Variable(
            "KVFS_OLD_BIN",
            "a kvfs of an earlier release",
        )]),
        Section::long(
            "wheel",
            "the wheel works in a new virtual environment, without root and Rust",
            |_| run(programs::wheel()),
        )
        .needs(&[Need::Python("ensurepip")]),
    ];
    sections.extend(minio::sections());
    sections
}

/// Returns the path in an environment variable that the section needs.
fn path_in(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_default().into()
}
