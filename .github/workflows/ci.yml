name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  default-tier:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # Tests mount file systems, create namespaces and use loop devices.
      options: --privileged --init --volume /dev:/dev
    env:
      HUSK_CI_CACHE: "off"
      HUSK_NEW_SEED: ${{ github.event_name == 'schedule' }}
    steps:
    - uses: actions/checkout@v4
      with:
        # Some tests need the history.
        fetch-depth: 0
        persist-credentials: false
    - uses: ./.github/actions/prepare
    - run: .ci/run
