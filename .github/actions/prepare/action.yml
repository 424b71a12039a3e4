name: Prepare
description: Prepares a Debian container with Rust for `cargo xtask`, which installs everything else.
runs:
  using: composite
  steps:
  # The runner's user owns the checkout, and the container runs as root.
  - run: git config --global --add safe.directory '*'
    shell: bash
  - run: rustup component add clippy rustfmt && apt-get update
    shell: bash
  - uses: mamba-org/setup-micromamba@v2
    with:
      micromamba-binary-path: /usr/local/bin/micromamba
      init-shell: none
