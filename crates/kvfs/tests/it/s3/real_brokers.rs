//! Events for a real Apache Kafka and a real RabbitMQ.
//!
//! Each test downloads its broker, and passes its place to a script, which starts and stops it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use harness::{Scale, scenario};
use needs::{JAVA, MAVEN, Need};
use tokio::process::Command;

use crate::scripts::{self, BENCHMARK, BOTO3, MINIO};

/// The number of events that flow while the broker and the servers are killed.
const EVENTS: u32 = 100_000;

/// The same number under `cargo xtask soak --small`.
const FEW_EVENTS: u32 = 4_000;

#[test]
#[ignore = "soak test"]
fn kafka_gets_each_event_despite_kills_soak() {
    Broker::Kafka.test(&[], &kills());
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_gets_each_event_despite_kills_soak() {
    Broker::RabbitMq.test(&[], &kills());
}

#[test]
#[ignore = "soak test"]
fn kafka_refusals_are_explained_soak() {
    Broker::Kafka.test(&[], "broker_refusals.py");
}

#[test]
#[ignore = "soak test"]
fn kafka_cluster_gets_events_despite_old_versions_quotas_and_lost_brokers_soak() {
    Broker::Kafka.test(&[], "kafka_faults.py");
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_refusals_are_explained_soak() {
    Broker::RabbitMq.test(&[], "broker_refusals.py");
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_with_a_full_queue_gets_few_repeats_soak() {
    Broker::RabbitMq.test(&[], "rabbitmq_full_queue.py");
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_takes_events_from_a_user_who_may_only_write_soak() {
    Broker::RabbitMq.test(&[], "rabbitmq_write_only.py");
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_outages_leave_no_copies_or_threads_soak() {
    Broker::RabbitMq.test(&[], "rabbitmq_outages.py");
}

#[test]
#[ignore = "soak test"]
fn kafka_gets_the_keys_and_partitions_of_minio_soak() {
    Broker::Kafka.test(&[MINIO], "broker_minio.py");
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_gets_the_headers_of_minio_soak() {
    Broker::RabbitMq.test(&[MINIO], "broker_minio.py");
}

#[test]
#[ignore = "soak test"]
fn kafka_backlog_keeps_up_with_minio_timed_soak() {
    Broker::Kafka.benchmark();
}

#[test]
#[ignore = "soak test"]
fn rabbitmq_backlog_keeps_up_with_minio_timed_soak() {
    Broker::RabbitMq.benchmark();
}

#[derive(Clone, Copy)]
enum Broker {
    Kafka,
    RabbitMq,
}

impl Broker {
    /// Runs a script, which can be followed by arguments.
    fn test(self, needs: &[Need], script: &str) {
        scenario::run(&[needs, &self.needs()].concat(), async {
            let home = tempfile::tempdir()?;
            let broker = self.download(home.path()).await?;
            let (script, arguments) = script.split_once(' ').unwrap_or((script, ""));
            scripts::python(&format!("{script} {broker} {arguments}")).await
        });
    }

    fn benchmark(self) {
        let needs = [&[BENCHMARK, MINIO][..], &self.needs()].concat();
        scenario::run(&needs, async {
            let home = tempfile::tempdir()?;
            let broker = self.download(home.path()).await?;
            scripts::benchmark(&format!("broker_speed.py {broker}")).await
        });
    }

    fn needs(self) -> Vec<Need> {
        let openssl = Need::Program("openssl");
        let mut needs = vec![BOTO3, openssl, needs::KAFKA_CLIENT, needs::AMQP_CLIENT];
        match self {
            Self::Kafka => needs.extend([JAVA, MAVEN]),
            Self::RabbitMq => needs.push(Need::Program("micromamba")),
        }
        needs
    }

    /// Installs the broker in `home`, and returns the arguments that tell a script where it is.
    async fn download(self, home: &Path) -> Result<String> {
        if let Self::RabbitMq = self {
            // Debian's package would also start a broker of its own, on all interfaces.
            let prefix = scripts::from_conda(home, &["rabbitmq-server=4"]).await?;
            return Ok(format!("amqp {}", prefix.display()));
        }

        // Maven runs here, and not in the script, because it needs the user's settings.
        let own = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
        let mut maven = Command::new("mvn");
        maven
            .args(["--batch-mode", "--quiet"])
            .arg("org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies")
            .arg(format!("-DoutputDirectory={}", home.display()))
            .current_dir(own.join("tests/scripts/brokers"));
        let output = maven.output().await.context("running mvn")?;
        ensure!(output.status.success(), "{maven:?}: {output:?}");
        Ok(format!("kafka {}", home.display()))
    }
}

fn kills() -> String {
    let events = if Scale::Soak.is_small() {
        FEW_EVENTS
    } else {
        EVENTS
    };
    format!("broker_kills.py {events}")
}
