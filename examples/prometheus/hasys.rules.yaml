# Prometheus alerts. Load them with rule_files: [hasys.rules.yaml]. Every node exports the metrics of the whole cluster,
# so each rule aggregates over all nodes. `job` is the job name from your scrape configuration.
groups:
  - name: hasys
    rules:
      - alert: HasysDown
        expr: max by (job) (hasys_up) == 0 or absent(hasys_up)
        for: 1m
        labels: {severity: critical}
        annotations: {summary: No server of the cluster answers}
      - alert: HasysNoMajority
        expr: max by (job) (hasys_cluster_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "No majority: nothing would fail over"}
      - alert: HasysGroupDown
        expr: max by (job, group, phase) (hasys_group_phase{phase=~"Failed|Blocked"}) == 1
        for: 10s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }} is {{ $labels.phase }}: hasys status {{ $labels.group }}"}
      - alert: HasysNotRedundant
        expr: min by (job, group) (hasys_group_redundant) == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }} would not survive the loss of its node"}
      - alert: HasysFailoverOff
        expr: max by (job, group) (hasys_group_paused) == 1
        for: 4h
        labels: {severity: warning}
        annotations: {summary: "Somebody switched the automatic failover of {{ $labels.group }} off: hasys resume {{ $labels.group }}"}
      - alert: HasysCannotFence
        expr: min by (job, node) (hasys_guard_armed) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.node }} cannot fence: hasys doctor there"}
      - alert: HasysMonitorFailed
        expr: min by (job, group, monitor, node) (hasys_monitor_ok) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }}: {{ $labels.monitor }} is not content on {{ $labels.node }}"}
      - alert: HasysCopyBehind
        # A replica at another site normally lags by half a minute.
        expr: >-
          min by (job, group, directory, node) (hasys_copy_in_step) == 0
          unless max by (job, group, directory, node) (hasys_copy_age_seconds) < 600
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The copy of {{ $labels.directory }} on {{ $labels.node }} lacks changes: hasys directory status"}
      - alert: HasysFailedOver
        expr: max by (job, what) (increase(hasys_failover_duration_seconds_count{what="failover"}[10m])) > 0
        labels: {severity: info}
        annotations: {summary: "A group has failed over: hasys history"}
