# Creates a draft release from a tag. See docs/dev/releasing.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  HUSK_DEBIAN_LOCKED: "1"

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - name: Compare the tag with Cargo.toml and the changelog
      run: |
        for file in Cargo.toml guest-sdk/Cargo.toml; do
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" "$file" ||
            { echo "$file has another version than the tag $GITHUB_REF_NAME; correct one of them" >&2; exit 1; }
        done
        grep -qxF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md ||
          { echo "CHANGELOG.md has no section for $GITHUB_REF_NAME; add one" >&2; exit 1; }

  shards:
    needs: version
    uses: ./.github/workflows/shards.yml

  updates:
    needs: version
    uses: ./.github/workflows/updates.yml

  archives:
    needs: version
    strategy:
      matrix:
        target: [x86-64, aarch64, armv7, riscv64]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1.100-bookworm
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - uses: ./.github/actions/prepare
    # With qemu-user, `dist` starts each binary before it packages it.
    - run: apt-get install --yes --no-install-recommends qemu-user
    - run: cargo xtask dist --target ${{ matrix.target }} --no-kits --no-firmware --out release
    - uses: actions/upload-artifact@v4
      with:
        name: archives-${{ matrix.target }}
        path: release/husk*
        if-no-files-found: error

  firmware:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container: rust:1.100-bookworm
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - uses: ./.github/actions/prepare
    - run: cargo xtask dist --only-firmware --out release
    - uses: actions/upload-artifact@v4
      with:
        name: firmware
        path: release/husk*
        if-no-files-found: error

  images:
    needs: version
    strategy:
      matrix:
        board: [raspberry-pi, visionfive2, uefi-aarch64, uefi-x86-64, virt-aarch64, virt-armv7, virt-riscv64]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.100-bookworm
    env:
      BOARD: ${{ matrix.board }}
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - uses: ./.github/actions/prepare
    - run: cargo xtask boards build "$BOARD"
    # The update file is left out: it has only a test signature, and each fleet trusts its own keys.
    - name: Collect the kit, the card image, its SBOM and its notices
      shell: bash
      run: |
        mkdir release
        name="$BOARD-${GITHUB_REF_NAME#v}"
        cp "target/boards/$BOARD"/husk-kit-*.tar.gz release/
        # A UEFI card would trust the test key, so its owners build their own. `husk card run` needs only the kit.
        if [[ $BOARD != uefi-* && $BOARD != virt-* ]]; then
          xz --threads=0 --stdout "target/boards/$BOARD/card.img" >"release/husk-$name.img.xz"
        fi
        for file in "$name.cdx.json" "$name.licenses.txt"; do
          cp "target/boards/$BOARD/$file" "release/husk-$file"
        done
    - uses: actions/upload-artifact@v4
      with:
        name: image-${{ matrix.board }}
        path: release/husk*
        if-no-files-found: error

  draft:
    needs: [shards, updates, archives, firmware, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
    - uses: actions/checkout@v4
      with:
        persist-credentials: false
    - uses: actions/download-artifact@v4
      with:
        path: release
        merge-multiple: true
    - env:
        GH_TOKEN: ${{ github.token }}
      run: |
        awk -v heading="## ${GITHUB_REF_NAME#v}" '/^## / { selected = $0 == heading; next } selected' CHANGELOG.md >notes.md
        (cd release && sha256sum husk* >SHA256SUMS)
        gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Husk $GITHUB_REF_NAME" --notes-file notes.md release/*
