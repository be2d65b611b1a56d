name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/xtask.yaml
    with:
      commands: '["build-ebpf --verify", "test upgrade", "test package"]'
  packages:
    needs: tests
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build
        run: |
          git config --global --add safe.directory "$PWD"
          cargo xtask package --arch amd64
          cargo xtask package --arch arm64
      - name: Write checksums
        run: |
          mkdir dist
          cp target/package/*.deb target/package/*.rpm target/package/*.tar.xz dist
          cd dist
          sha256sum -- *.deb *.rpm *.tar.xz >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: overlay-${{ github.ref_name }}
          path: dist
          if-no-files-found: error
  release:
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: overlay-${{ github.ref_name }}
          path: dist
      - name: Attach the packages and their checksums to the tag's release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes "CHANGELOG.md lists the changes and the steps of the upgrade."
          gh release upload "$GITHUB_REF_NAME" dist/* --clobber
