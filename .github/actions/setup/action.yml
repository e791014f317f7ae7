name: setup
description: Adds the programs that `cargo xtask` does not install to a container of the Rust image.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        rustup component add clippy rustfmt
        # The checkout belongs to the user of the runner, and the container runs as root.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest
    # `cargo xtask` installs Docker Compose with it.
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
