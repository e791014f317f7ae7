name: unit-tests
description: Installs the Rust of RUSTUP_TOOLCHAIN, and runs the tests inside the crates, which need no other program.
runs:
  using: composite
  steps:
    - shell: bash
      run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
    # The excluded crates are tools for developers, which need Linux.
    - shell: bash
      run: cargo test --workspace --exclude bench --exclude harness --exclude xtask --lib --bins --locked --no-fail-fast
    - shell: bash
      run: "cargo test -p simtest --test simulator --locked s3::"
