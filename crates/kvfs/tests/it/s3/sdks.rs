//! Programs in Java and Go that use the store with the settings of the manual.
//!
//! Their sources are in `scripts/sdks`. Maven and Go download the libraries here, and not in the
//! script, because they need the caches and the settings of the user who runs the tests.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use harness::scenario;
use needs::{GO, JAVA, MAVEN, Need};
use tokio::process::Command;

use crate::scripts::{self, BOTO3};

const WITH_JAVA: [Need; 4] = [BOTO3, Need::Namespaces, JAVA, MAVEN];

#[test]
#[ignore = "soak test"]
fn aws_sdks_for_java_work_soak() {
    scenario::run(&WITH_JAVA, with_maven("java"));
}

#[test]
#[ignore = "soak test"]
fn hadoop_s3a_works_soak() {
    scenario::run(&WITH_JAVA, with_maven("hadoop"));
}

#[test]
#[ignore = "soak test"]
fn aws_sdk_for_go_works_soak() {
    scenario::run(&[BOTO3, Need::Namespaces, GO], with_go());
}

/// Downloads the libraries of a Java project, and passes a file with their paths to the script.
async fn with_maven(project: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    let class_path = home.path().join("class-path");
    let mut maven = Command::new("mvn");
    maven
        .args(["--batch-mode", "--quiet"])
        .arg("org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath")
        .arg(format!("-Dmdep.outputFile={}", class_path.display()));
    build(&mut maven, project).await?;
    run(project, &class_path, home.path()).await
}

/// Compiles the Go program, and passes it to the script.
async fn with_go() -> Result<()> {
    let home = tempfile::tempdir()?;
    let program = home.path().join("program");
    let mut go = Command::new("go");
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    build(&mut go, "go").await?;
    run("go", &program, home.path()).await
}

/// Runs a build tool in the directory of a project.
async fn build(tool: &mut Command, project: &str) -> Result<()> {
    let own = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    tool.current_dir(own.join("tests/scripts/sdks").join(project));
    let output = tool.output().await.with_context(|| format!("{tool:?}"))?;
    ensure!(output.status.success(), "{tool:?}: {output:?}");
    Ok(())
}

async fn run(project: &str, built: &Path, home: &Path) -> Result<()> {
    let script = format!("sdks.py {project} {}", built.display());
    scripts::run(Path::new("/usr/bin/python3"), &script, home, &[]).await
}
