# Prometheus alerts. Load them with rule_files: [hasys.rules.yaml]. Every node exports the metrics of the whole cluster,
# so each rule aggregates over all nodes. `job` is the job name from your scrape configuration.
groups:
  - name: hasys
    rules:
      - alert: HasysDown
        expr: max by (job) (hasys_up) == 0 or absent(hasys_up)
        for: 1m
        labels: {severity: critical}
        annotations: {summary: No server of the cluster is reachable}
      - alert: HasysNoMajority
        expr: max by (job) (hasys_cluster_quorum) == 0
        for: 30s
        # One of two servers serves without a majority. HasysGroupDown reports an outage.
        labels: {severity: warning}
        annotations: {summary: "Too few servers respond for a failover; run 'hasys status'"}
      - alert: HasysGroupDown
        expr: max by (job, group, phase) (hasys_group_phase{phase=~"Failed|Blocked"}) == 1
        for: 10s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }} is {{ $labels.phase }}; run 'hasys status {{ $labels.group }}'"}
      - alert: HasysNotRedundant
        expr: min by (job, group) (hasys_group_redundant) == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }} would not survive the loss of its node"}
      - alert: HasysFailoverOff
        expr: max by (job, group) (hasys_group_paused) == 1
        for: 4h
        labels: {severity: warning}
        annotations: {summary: "Automatic failover of {{ $labels.group }} is paused; run 'hasys maintenance off {{ $labels.group }} --failover-only'"}
      - alert: HasysInMaintenance
        expr: max by (job, group) (hasys_group_maintenance) == 1
        for: 4h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }} is still in maintenance mode; run 'hasys maintenance status'"}
      - alert: HasysCannotFence
        expr: min by (job, node) (hasys_guard_armed) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.node }} cannot fence; run 'hasys doctor' on that node"}
      - alert: HasysMonitorFailed
        expr: min by (job, group, monitor, node) (hasys_monitor_ok) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }}: monitor {{ $labels.monitor }} is failing on {{ $labels.node }}"}
      - alert: HasysCopyBehind
        # A replica at another site normally lags by half a minute.
        expr: >-
          min by (job, group, directory, node) (hasys_copy_in_step) == 0
          unless max by (job, group, directory, node) (hasys_copy_age_seconds) < 600
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The replica of {{ $labels.directory }} on {{ $labels.node }} is out of sync; run 'hasys data status'"}
      - alert: HasysWalArchiveFailing
        expr: min by (job, group, database, node) (hasys_postgresql_archiver_ok) == 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }} cannot archive its WAL on {{ $labels.node }}; run 'hasys postgresql status'"}
      - alert: HasysBackupProblem
        expr: min by (job, group, database, node) (hasys_postgresql_backup_ok) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The backups of {{ $labels.group }} have a problem on {{ $labels.node }}; run 'hasys postgresql status'"}
      - alert: HasysFailedOver
        expr: max by (job, what) (increase(hasys_failover_duration_seconds_count{what="failover"}[10m])) > 0
        labels: {severity: info}
        annotations: {summary: "A group has failed over; run 'hasys events --history'"}
