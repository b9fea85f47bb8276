# Alerts for a coord cluster. Prometheus scrapes every node's HTTP port under one job named "coord":
#
#   scrape_configs:
#     - job_name: coord
#       scrape_interval: 5s
#       static_configs: [{targets: ["10.0.0.1:7201", "10.0.0.2:7201", "10.0.0.3:7201"]}]
#   rule_files: [alerts.yml]
#
# All nodes tell of the same groups, so the rules take the `max` over them; and only of nodes that
# have a majority, since one that is cut off tells the past.
groups:
  - name: coord
    rules:
      - alert: CoordGroupWithoutPrimary
        expr: max by (job, group) (coord_slots_without_primary and on (job, instance) coord_quorum == 1) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.group }} has no primary"
          description: "Nobody serves {{ $value }} of its slots. Why: coordctl explain {{ $labels.group }}"

      - alert: CoordNoMajority
        expr: max by (job) (coord_quorum) == 0 or max by (job) (up{job="coord"}) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "No majority of coord's nodes"
          description: "Nothing can be granted, and leases run out: primaries stop working. Start the missing nodes or mend the network between them."

      - alert: CoordNodeUnreachable
        expr: max by (job, node) (coord_node_silent_seconds and on (job, instance) coord_quorum == 1) > 10
        for: 20s
        labels: {severity: warning}
        annotations:
          summary: "coord node {{ $labels.node }} is not heard"
          description: "The cluster works, but survives fewer failures. Look at the node's log."

      - alert: CoordStandbyUnfit
        expr: max by (job, group) (coord_standbys_unfit and on (job, instance) coord_quorum == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A standby of {{ $labels.group }} has failed or does not replicate"
          description: "It gets no clients. For the cause, run: coordctl explain {{ $labels.group }}"

      - alert: CoordNoStandby
        expr: max by (job, group) (coord_standbys and on (job, instance) coord_quorum == 1) == 0 and max by (job, group) (coord_slots) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has no standby"
          description: "If its primary fails, nobody takes over. Who could, and why not: coordctl explain {{ $labels.group }}"

      - alert: CoordFailoverTooSlow
        expr: >-
          max by (job, group) (coord_last_failover_seconds) > max by (job, group) (coord_objective_seconds)
          and max by (job, group) (increase(coord_transitions_total{cause="expired"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} took {{ $value | humanizeDuration }} to fail over, longer than promised"
          description: "Where the time went: coordctl history {{ $labels.group }}"

      - alert: CoordFlapping
        expr: max by (job, group) (increase(coord_transitions_total{cause="expired"}[15m])) > 2.5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} fails over again and again"
          description: "Its primaries keep losing their leases: overloaded, paused, or badly connected machines. Stop it with: coordctl pause {{ $labels.group }}"

      - alert: CoordLeaseNearlyLost
        expr: min_over_time((coord_lease_margin_seconds / coord_lease_seconds)[5m:]) < 0.34
        labels: {severity: warning}
        annotations:
          summary: "The primary of {{ $labels.group }} nearly lost its lease"
          description: "It was down to {{ $value | humanizePercentage }}: two heartbeats in a row were late. A longer lease, or less load, prevents a needless failover."

      - alert: CoordSlowHeartbeats
        expr: >-
          histogram_quantile(0.99, sum by (job, le) (rate(coord_heartbeat_ack_seconds_bucket[5m])))
          > on (job) min by (job) (coord_lease_seconds) / 3
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Heartbeats wait {{ $value | humanizeDuration }} for their acknowledgement"
          description: "A third of the shortest lease is gone before a primary may go on. The nodes are overloaded, or the lease is too short for them: coordctl status"

      - alert: CoordNodeBehind
        expr: max by (job) (coord_applied_index) - on (job) group_right coord_applied_index > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind"
          description: "Its disk or its connection is too slow, and it answers with the past."

      - alert: CoordSlowDisk
        expr: avg_over_time(coord_fsync_seconds[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} to write to its disk"
          description: "Every failover waits for that. Put the journal on a disk that other programs leave alone."

      - alert: CoordDiskNearlyFull
        expr: coord_disk_free_bytes < 1e9
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: "A node without room for its journal stops. Free some space."

      - alert: CoordStateDiverged
        expr: max by (job) (coord_diverged_nodes) > 0
        labels: {severity: critical}
        annotations:
          summary: "The replicated state differs between nodes"
          description: "A node that differs from the majority stops. For the node and the remedy, run: coordctl verify"

      - alert: CoordNodeStalls
        expr: coord_stalls > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps standing still"
          description: "Its machine is overloaded, or a virtual machine that is paused. Failovers it has to judge come later."

      - alert: CoordPausedForLong
        expr: max by (job, group) (coord_paused) == 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.group }} has been paused for a day"
          description: "It will not fail over by itself until: coordctl resume {{ $labels.group }}"
