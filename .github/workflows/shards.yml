name: Shards

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container: rust:1.100-bookworm
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - id: list
      shell: bash
      run: |
        shards="$(cargo xtask test --list-shards --by-board | sed 's/.*/"&"/' | paste -sd,)"
        echo "shards=[$shards]" >>"$GITHUB_OUTPUT"

  shard:
    name: ${{ matrix.shard }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.list.outputs.shards) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # Tests mount file systems, create namespaces and use loop devices.
      options: --privileged --init --volume /dev:/dev
    env:
      HUSK_CI_CACHE: "off"
      HUSK_NEW_SEED: ${{ github.event_name == 'schedule' }}
      SHARD: ${{ matrix.shard }}
    steps:
    - uses: actions/checkout@v4
      with:
        # Some tests need the history.
        fetch-depth: 0
        persist-credentials: false
    - uses: ./.github/actions/prepare
    - run: .ci/run --shard "$SHARD"
