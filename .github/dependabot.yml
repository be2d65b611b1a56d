version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /fuzz]
    schedule:
      interval: weekly
    groups:
      # An update of these changes the eBPF object: run `cargo xtask build-ebpf` on its branch.
      ebpf:
        patterns: ["aya*", "zerocopy*"]
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
