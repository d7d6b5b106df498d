# Prometheus alerts. Load them with rule_files: [hasys.rules.yaml]. Scrape each cluster in a job of its own, because
# the rules aggregate over the members of a job. A member without a majority omits what it cannot know.
groups:
  - name: hasys
    rules:
      - alert: HasysDown
        # A dead server exports nothing. A job is a cluster if it scrapes the default port, or has had hasys_up.
        expr: >-
          max by (job) (up{instance=~".+:7414"} or (up and on (job) max_over_time(hasys_up[7d])) or hasys_up)
          unless on (job) hasys_up == 1
          or absent(hasys_up) unless on () up{instance=~".+:7414"}
        for: 1m
        labels: {severity: critical}
        annotations: {summary: No server of the cluster is reachable}
      - alert: HasysNoMajority
        expr: max by (job) (hasys_cluster_quorum) == 0
        for: 30s
        # One of two servers serves without a majority. HasysGroupDown and HasysGroupUnknown report an outage.
        labels: {severity: warning}
        annotations: {summary: "Too few servers respond for a failover; run 'hasys status'"}
      - alert: HasysNodeLost
        expr: >-
          max by (job, node) (hasys_node_state{state="Lost"} == 1)
          unless on (job, node) (hasys_node_state{state="Ready"} == 1 or hasys_node_maintenance == 1)
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.node }} is down or unreachable; run 'hasys status'"}
      - alert: HasysGroupDown
        expr: >-
          max by (job, group, phase) (hasys_group_phase{phase=~"Failed|Blocked"} == 1)
          unless on (job, group) hasys_group_phase{phase=~"Running|Degraded"} == 1
        for: 10s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }} is {{ $labels.phase }}; run 'hasys status {{ $labels.group }}'"}
      - alert: HasysGroupUnknown
        expr: >-
          max by (job, group) (hasys_group_phase{phase="Unknown"} == 1)
          unless on (job, group) hasys_group_phase{phase!="Unknown"} == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "No reachable server runs {{ $labels.group }}; run 'hasys status {{ $labels.group }}'"}
      - alert: HasysGroupNotStarting
        expr: >-
          max by (job, group) (hasys_group_phase{phase=~"Starting|FailingOver"} == 1)
          unless on (job, group) hasys_group_phase{phase=~"Running|Degraded"} == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }} is still starting; run 'hasys status {{ $labels.group }}'"}
      - alert: HasysGroupActiveTwice
        # The members together report more Actives than any one of them.
        expr: >-
          sum by (job, group) (max by (job, group, node) (hasys_group_active))
          > max by (job, group) (sum by (job, group, instance) (hasys_group_active))
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }} runs on servers that cannot reach each other; run 'hasys status'"}
      - alert: HasysGroupDegraded
        expr: max by (job, group) (hasys_group_phase{phase="Degraded"} == 1)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }} is degraded; run 'hasys status {{ $labels.group }}'"}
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
      - alert: HasysBackupFailed
        # hasys first retries after a minute.
        expr: max by (job, group) (hasys_group_backup_failed) == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A backup of {{ $labels.group }} or the check of its repository has failed; run 'hasys status {{ $labels.group }}'"}
      - alert: HasysBackupOverdue
        expr: max by (job, group) (hasys_group_backup_overdue) == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The backup of {{ $labels.group }} is overdue; run 'hasys status {{ $labels.group }}'"}
      - alert: HasysMassChange
        expr: max by (job, group) (hasys_group_backup_mass_change) == 1
        labels: {severity: critical}
        annotations: {summary: "Unusually many files of {{ $labels.group }} were overwritten, renamed or removed; run 'hasys data backups {{ $labels.group }}'"}
      - alert: HasysCertificateExpiring
        # hasys renews a certificate a year before it expires, if it can.
        expr: max by (job, node, certificate) (hasys_certificate_expiry_time_seconds) - time() < 60 * 86400
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The {{ $labels.certificate }} certificate on {{ $labels.node }} expires within 60 days; see 'hasys help certificates'"}
      - alert: HasysFailedOver
        expr: max by (job, group) (increase(hasys_failovers_total[10m])) > 0
        labels: {severity: info}
        annotations: {summary: "{{ $labels.group }} has failed over; run 'hasys events --history {{ $labels.group }}'"}
