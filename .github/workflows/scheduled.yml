name: Scheduled

on:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  default-tier:
    uses: ./.github/workflows/ci.yml

  shards:
    uses: ./.github/workflows/shards.yml

  updates:
    uses: ./.github/workflows/updates.yml
