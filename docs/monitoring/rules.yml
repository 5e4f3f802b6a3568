# Prometheus alert rules. PeerDown expects the scrape job to be called `peer`.
groups:
  - name: peer
    rules:
      - alert: PeerDown
        expr: up{job="peer"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer. See `peer members`."
      - alert: PeerGone
        expr: max by (job) (peer_membership_peers_count{state="dead"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A peer is dead or cut off from the others. See `peer members`."
      - alert: PeerJobFailed
        expr: max by (job, state) (peer_table_jobs_count{state=~"failed|unplaced|held"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "A job is {{ $labels.state }}. See `peer overview`."
      - alert: PeerJobNotRunning
        expr: max by (job, state) (peer_table_jobs_count{state=~"starting|paused"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A job is still {{ $labels.state }}. See `peer overview`."
      - alert: PeerLagHigh
        expr: max by (job, task) (peer_applier_lag_seconds > 60)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.task }} is {{ $value | humanizeDuration }} behind. See `peer status`."
      - alert: PeerConflicts
        expr: sum by (job, task) (increase(peer_applier_conflicts_total[10m])) > 0
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "Rows of {{ $labels.task }} did not fit the target. See `peer conflicts`."
      - alert: PeerRowsDiffer
        expr: max by (job, task) (peer_verify_differing_rows > 0)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Source and target of {{ $labels.task }} differ. Run `peer verify`."
      - alert: PeerTasksRestarting
        expr: sum by (job, instance) (increase(peer_task_restarts_total[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Tasks on {{ $labels.instance }} keep restarting. See `peer overview`."
