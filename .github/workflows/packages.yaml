name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
  gate:
    needs: version
    uses: ./.github/workflows/xtask.yaml
    with:
      commands: '["check --all", "build-ebpf --verify", "test --full", "test arm64"]'
  release:
    needs: gate
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - name: Get the packages that were tested
        uses: actions/download-artifact@v4
        with:
          pattern: packages *
          merge-multiple: true
          path: dist
      - name: Write checksums
        working-directory: dist
        run: sha256sum -- *.deb *.rpm *.tar.xz >SHA256SUMS
      - name: Attach the packages and their checksums to the tag's release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes "CHANGELOG.md lists the changes and the steps of the upgrade."
          gh release upload "$GITHUB_REF_NAME" dist/* --clobber
  repository:
    needs: release
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/checkout@v4
      - name: Get the packages that were tested
        uses: actions/download-artifact@v4
        with:
          pattern: packages *
          merge-multiple: true
          path: dist
      - uses: actions/configure-pages@v5
        id: pages
      - name: Make the signed repository
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          URL: ${{ steps.pages.outputs.base_url }}
        run: |
          (umask 077; printf '%s\n' "$SIGNING_KEY" >signing-key.asc)
          .ci/in-debian cargo xtask package --from dist --signing-key signing-key.asc --url "$URL"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/package/repository
      - uses: actions/deploy-pages@v4
