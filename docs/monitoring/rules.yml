# Prometheus alert rules. PeerDown expects the scrape job to be called `peer`.
# An alert about a job has the job's name in the label `replication`.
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
        expr: max by (job, replication, state) (peer_job_state{state=~"failed|unplaced|held"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Job {{ $labels.replication }} is {{ $labels.state }}. See `peer status {{ $labels.replication }}`."
      - alert: PeerJobNotRunning
        expr: max by (job, replication, state) (peer_job_state{state=~"starting|paused"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.replication }} is still {{ $labels.state }}. See `peer status {{ $labels.replication }}`."
      - alert: PeerLagHigh
        expr: max by (job, replication) (label_replace(peer_applier_lag_seconds > 60, "replication", "$1", "task", "(.*)/.*"))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.replication }} is {{ $value | humanizeDuration }} behind. See `peer status {{ $labels.replication }}`."
      - alert: PeerBinlogExpiring
        expr: min by (job, replication) (label_replace(peer_binlog_time_left_seconds < 3 * 3600, "replication", "$1", "task", "(.*)/.*"))
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "In {{ $value | humanizeDuration }}, the source may purge binary logs that job {{ $labels.replication }} needs. See `peer status {{ $labels.replication }}`."
      - alert: PeerConflicts
        expr: sum by (job, replication) (label_replace(increase(peer_applier_conflicts_total[10m]), "replication", "$1", "task", "(.*)/.*")) > 0
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.replication }} has conflicting rows. See `peer conflicts {{ $labels.replication }}`."
      - alert: PeerRowsDiffer
        expr: max by (job, replication) (label_replace(peer_verify_differing_rows > 0, "replication", "$1", "task", "(.*)/.*"))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The source and target of job {{ $labels.replication }} differ. Run `peer verify {{ $labels.replication }}`."
      - alert: PeerTasksRestarting
        expr: sum by (job, instance) (increase(peer_task_restarts_total[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Tasks on {{ $labels.instance }} keep restarting. See `peer status`."
