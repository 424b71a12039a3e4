# These checks can fail without a change to the repository, so they do not run for pull requests.
name: Security updates

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.task }}
    strategy:
      fail-fast: false
      matrix:
        task: [deny --advisories, boards lock --check]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - uses: ./.github/actions/prepare
    - run: cargo xtask ${{ matrix.task }}
