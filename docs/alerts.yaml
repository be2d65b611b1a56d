# Alerts for Prometheus; see reference/metrics.md. Most conditions repair themselves, so most of these rules fire after a delay.
groups:
  - name: overlay
    rules:
      - alert: OverlayAgentDown
        expr: up{job="overlay"} == 0
        for: 5m
        annotations: {summary: "The agent of {{ $labels.instance }} does not answer. Packets flow, but no container can start on its networks there."}
      - alert: OverlayDnsDown
        expr: overlay_dns_up == 0
        for: 2m
        annotations: {summary: "The DNS server of {{ $labels.instance }} cannot start or listen. Run overlay doctor there."}
      - alert: OverlayNodeDown
        expr: max by (job) (overlay_gossip_members{state="down"}) > 0
        for: 5m
        annotations: {summary: "{{ $value }} nodes are down."}
      - alert: OverlayNoLeader
        expr: max by (job) (overlay_consensus_has_leader) == 0
        for: 1m
        annotations: {summary: "The managers have no majority, so nothing can be changed."}
      - alert: OverlayManagerFailed
        expr: overlay_consensus_is_failed == 1 or overlay_consensus_lag_entries > 1000
        for: 5m
        annotations: {summary: "A manager cannot use its log, or is far behind."}
      - alert: OverlayManagerUnreachable
        expr: max by (job) (overlay_consensus_unreachable_managers) > 0
        for: 5m
        annotations: {summary: "{{ $value }} managers take no part in the log."}
      - alert: OverlayNodeOutside
        expr: overlay_is_outside_swarm == 1 or overlay_data_directory_is_writable == 0
        for: 5m
        annotations: {summary: "{{ $labels.instance }} is locked, or has a problem with its disk. Run overlay doctor there."}
      - alert: OverlayPathBroken
        expr: overlay_problems{kind="path"} > 0
        for: 2m
        annotations: {summary: "Packets between {{ $labels.instance }} and another node are lost. Run overlay doctor there."}
      - alert: OverlayWorkerCutOff
        expr: overlay_problems{kind="managers"} > 0
        for: 2m
        annotations: {summary: "{{ $labels.instance }} reaches no manager, and learns of no new service. Run overlay doctor there."}
      - alert: OverlayProblems
        expr: overlay_problems{kind!~"path|managers"} > 0
        for: 10m
        annotations: {summary: "A problem of the kind {{ $labels.kind }} lasts. Run overlay doctor on {{ $labels.instance }}."}
      - alert: OverlayCheckFailed
        expr: overlay_doctor_checks{verdict="fail"} > 0
        for: 7m
        annotations: {summary: "The check {{ $labels.check }} fails: traffic or the start of tasks is broken. Run overlay doctor on {{ $labels.instance }}."}
      - alert: OverlayCertificateExpires
        expr: overlay_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        annotations: {summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} was not renewed."}
      - alert: OverlayTableFull
        expr: overlay_table_entries{table!="new_flows"} / overlay_table_max_entries > 0.7
        for: 5m
        annotations: {summary: "Raise datapath.limits.{{ $labels.table }} on {{ $labels.instance }}."}
      - alert: OverlayLimitNear
        expr: overlay_limit_used / overlay_limit_size >= 0.9
        for: 5m
        annotations: {summary: "Network {{ $labels.network }} is nearly full ({{ $labels.limit }}), and then no task starts. Run overlay doctor on {{ $labels.instance }}."}
      - alert: OverlayForeignChanges
        expr: increase(overlay_repairs_total[1h]) > 20
        annotations: {summary: "Another program changes what the agent of {{ $labels.instance }} sets up."}
      - alert: OverlayAuditStopped
        expr: time() - overlay_last_audit_timestamp_seconds > 600
        annotations: {summary: "The agent of {{ $labels.instance }} has not compared the kernel for 10 minutes."}
      - alert: OverlayPacketsDropped
        expr: sum by (instance, reason) (rate(overlay_dropped_packets_total[5m])) > 10
        for: 10m
        annotations: {summary: "{{ $labels.instance }} drops packets: {{ $labels.reason }}."}
      - alert: OverlayPolicyRefuses
        expr: sum by (source, destination, port) (rate(overlay_policy_refusals_total[3m])) > 0
        for: 4m
        annotations: {summary: "A network policy keeps refusing {{ $labels.source }} at port {{ $labels.port }} of {{ $labels.destination }}."}
      - alert: OverlayConnectionsRefused
        expr: sum by (service) (rate(overlay_service_connections_total{outcome="refused"}[5m])) > 0
        for: 5m
        annotations: {summary: "No task of {{ $labels.service }} takes connections."}
