//! The sections about kvfs in MinIO's place.

use needs::Need;

use super::{MINIO, programs};
use crate::report::run;
use crate::section::Section;

const BOTO3: Need = Need::Python("boto3");
const PGREP: Need = Need::Program("pgrep");
const CURL: Need = Need::Program("curl");

pub(super) fn sections() -> Vec<Section> {
    vec![
        Section::test(
            "minio-five-setups",
            "set-ups for MinIO work with only the image changed",
            |_| run(programs::script("minio_setups.py ci")),
        )
        .needs(&[Need::Mounts, Need::Namespaces, BOTO3, PGREP, CURL]),
        Section::long(
            "minio-setups",
            "all of them, and on the real MinIO as a control",
            |_| run(programs::script("minio_setups.py all")),
        )
        .needs(&[
            Need::Mounts,
            Need::Namespaces,
            BOTO3,
            PGREP,
            CURL,
            Need::Program("openssl"),
            MINIO,
        ]),
        Section::test(
            "minio-guards",
            "each admin call needs its right, and a key keeps its limits",
            |_| run(programs::script("minio_guards.py")),
        )
        .needs(&[BOTO3, Need::Python("cryptography"), Need::Python("argon2")]),
        Section::test(
            "minio-habits",
            "`kvfs server` takes what people bring from MinIO, or says what to do",
            |_| run(programs::script("minio_habits.py")),
        )
        .needs(&[BOTO3, Need::Namespaces]),
        Section::long(
            "minio-console",
            "the console on a second port without TLS, in Chromium",
            |_| run(programs::script("minio_console.py")),
        )
        .needs(&[BOTO3, Need::Program("chromedriver")]),
        Section::long(
            "minio-admin",
            "keys of `mc admin` and minio-py have the same rights in both stores",
            |_| run(programs::minio_admin()),
        )
        .needs(&[Need::Python("ensurepip"), MINIO]),
        Section::long(
            "minio-actions",
            "each action of a policy decides the same requests in both stores",
            |_| run(programs::script("minio_actions.py")),
        )
        .needs(&[BOTO3, MINIO]),
        Section::test(
            "minio-first-start",
            "a volume is copied whole, or the server does not start",
            |_| run(programs::script("minio_first_start.py")),
        )
        .needs(&[BOTO3, Need::Python("msgpack"), Need::Python("xxhash")]),
        Section::long(
            "minio-volume",
            "a volume of the real MinIO with 20,000 objects, and ten kills",
            |_| run(programs::script("minio_volume.py 20000")),
        )
        .needs(&[Need::Mounts, Need::Namespaces, BOTO3, CURL, MINIO]),
    ]
}
