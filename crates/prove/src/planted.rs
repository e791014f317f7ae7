//! Defects that are planted into a copy of the source, to see whether the tests find them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::files::copy_dir;
use crate::report::number;

/// A defect that a developer could make.
pub struct Defect {
    /// Describes the mistake, for the report.
    pub name: &'static str,
    /// The source file, counted from the root of the repository.
    pub file: &'static str,
    /// Text that occurs once in the file.
    pub right: &'static str,
    /// Replaces that text.
    pub wrong: &'static str,
}

/// Tests of one package.
pub struct Tests {
    /// Name of the package.
    pub package: &'static str,
    /// Part of the names of the tests. Only unit tests run.
    pub filter: &'static str,
}

impl Defect {
    /// Returns the file with the defect. Fails if the text is not there, because the code has
    /// changed.
    fn plant(&self, root: &Path) -> Result<String> {
        let text = std::fs::read_to_string(root.join(self.file)).context(self.file)?;
        let count = text.matches(self.right).count();
        ensure!(
            count == 1,
            "{}: expected the text of the defect {:?} once, found it {count} times",
            self.file,
            self.name
        );
        Ok(text.replace(self.right, self.wrong))
    }
}

/// Runs the tests with each defect, one at a time. They must fail.
pub fn find(defects: &[Defect], tests: &Tests) -> Result<()> {
    let root = std::env::current_dir()?;
    let home = tempfile::tempdir()?;
    let copy = Copy {
        root: home.path().to_path_buf(),
        built: root.join("target").join("planted"),
    };
    copy_dir(&root.join("crates"), &copy.root.join("crates"))?;
    for name in ["Cargo.toml", "Cargo.lock"] {
        std::fs::copy(root.join(name), copy.root.join(name))?;
    }
    ensure!(copy.passes(tests)?, "the tests fail without a defect");

    let mut missed = Vec::new();
    for defect in defects {
        let file = copy.root.join(defect.file);
        std::fs::write(&file, defect.plant(&root)?)?;
        let is_found = !copy.passes(tests).context(defect.name)?;
        std::fs::copy(root.join(defect.file), &file)?;
        number(defect.name, if is_found { "found" } else { "NOT FOUND" });
        missed.extend((!is_found).then_some(defect.name));
    }
    ensure!(missed.is_empty(), "the tests do not find {missed:?}");
    Ok(())
}

/// A copy of the workspace.
struct Copy {
    root: PathBuf,
    built: PathBuf,
}

impl Copy {
    /// Builds the tests and runs them. A build that fails is an error.
    fn passes(&self, tests: &Tests) -> Result<bool> {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let output = Command::new(cargo)
            .args(["test", "--lib", "--locked", "--package", tests.package])
            .arg(tests.filter)
            .current_dir(&self.root)
            .env("CARGO_TARGET_DIR", &self.built)
            .env("CARGO_PROFILE_DEV_DEBUG", "0")
            .env("RUSTFLAGS", "--cap-lints=allow")
            .output()
            .context("running cargo test")?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(
            text.contains("test result: "),
            "the tests did not run: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(output.status.success())
    }
}
