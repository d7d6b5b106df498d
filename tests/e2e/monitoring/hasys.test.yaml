rule_files: [../../../examples/prometheus/hasys.rules.yaml]
evaluation_interval: 10s
tests:
  - interval: 10s
    input_series:
      - {series: 'hasys_up{job="hasys", instance="n1"}', values: '1x6 0x60'}
      - {series: 'hasys_up{job="hasys", instance="n2"}', values: '1x60'}
      - {series: 'hasys_cluster_quorum{job="hasys", instance="n2"}', values: '1x60'}
      - {series: 'hasys_group_phase{job="hasys", instance="n2", group="web", phase="Running"}', values: '1x6 0x60'}
      - {series: 'hasys_group_phase{job="hasys", instance="n2", group="web", phase="Failed"}', values: '0x6 1x60'}
      - {series: 'hasys_group_redundant{job="hasys", instance="n1", group="web"}', values: '1x6 _x60'}
      - {series: 'hasys_group_redundant{job="hasys", instance="n2", group="web"}', values: '1x6 0x60'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HasysGroupDown, exp_alerts: []}
      - eval_time: 2m
        alertname: HasysGroupDown
        exp_alerts:
          - exp_labels: {severity: critical, job: hasys, group: web, phase: Failed}
            exp_annotations: {summary: "web is Failed; run 'hasys status web'"}
      - {eval_time: 2m, alertname: HasysNotRedundant, exp_alerts: []}
      - eval_time: 8m
        alertname: HasysNotRedundant
        exp_alerts:
          - exp_labels: {severity: warning, job: hasys, group: web}
            exp_annotations: {summary: web would not survive the loss of its node}
      # One server of two answers: the cluster is up.
      - {eval_time: 8m, alertname: HasysDown, exp_alerts: []}
      - {eval_time: 8m, alertname: HasysNoMajority, exp_alerts: []}
  - interval: 10s
    input_series:
      - {series: 'hasys_up{job="hasys", instance="n1"}', values: '1x6 0x60'}
    alert_rule_test:
      - eval_time: 3m
        alertname: HasysDown
        exp_alerts:
          - exp_labels: {severity: critical, job: hasys}
            exp_annotations: {summary: No server of the cluster is reachable}
  - interval: 1m
    input_series:
      - {series: 'hasys_copy_in_step{job="hasys", group="web", directory="data", node="n2"}', values: '0x40'}
      - {series: 'hasys_copy_in_step{job="hasys", group="web", directory="data", node="dr1"}', values: '0x40'}
      - {series: 'hasys_copy_in_step{job="hasys", group="web", directory="data", node="dr2"}', values: '0x40'}
      - {series: 'hasys_copy_age_seconds{job="hasys", group="web", directory="data", node="dr1"}', values: '20x40'}
      - {series: 'hasys_copy_age_seconds{job="hasys", group="web", directory="data", node="dr2"}', values: '700x40'}
    alert_rule_test:
      - eval_time: 20m
        alertname: HasysCopyBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: hasys, group: web, directory: data, node: n2}
            exp_annotations: {summary: "The replica of data on n2 is out of sync; run 'hasys data status'"}
          - exp_labels: {severity: warning, job: hasys, group: web, directory: data, node: dr2}
            exp_annotations: {summary: "The replica of data on dr2 is out of sync; run 'hasys data status'"}
  # A dead cluster beside a live one: on the default port, on another port, and after its job was removed.
  - interval: 10s
    input_series:
      - {series: 'up{job="live", instance="n1:7414"}', values: '1x60'}
      - {series: 'hasys_up{job="live", instance="n1:7414"}', values: '1x60'}
      - {series: 'up{job="live", instance="n2:7414"}', values: '0x60'}
      - {series: 'up{job="never-seen", instance="n3:7414"}', values: '0x60'}
      - {series: 'up{job="other-port", instance="n4:9000"}', values: '1x6 0x53'}
      - {series: 'hasys_up{job="other-port", instance="n4:9000"}', values: '1x6 stale'}
      - {series: 'up{job="removed", instance="n5:7414"}', values: '1x6 stale'}
      - {series: 'hasys_up{job="removed", instance="n5:7414"}', values: '1x6 stale'}
      - {series: 'up{job="printer", instance="p:9100"}', values: '0x60'}
    alert_rule_test:
      - eval_time: 9m
        alertname: HasysDown
        exp_alerts:
          - exp_labels: {severity: critical, job: never-seen}
            exp_annotations: {summary: No server of the cluster is reachable}
          - exp_labels: {severity: critical, job: other-port}
            exp_annotations: {summary: No server of the cluster is reachable}
  # In "mixed", a member of version 0.6.0 is cut off. In "split", each of two servers runs the group alone.
  - interval: 1m
    input_series:
      - {series: 'hasys_group_phase{job="mixed", instance="n1", group="web", phase="Blocked"}', values: '1x20'}
      - {series: 'hasys_group_phase{job="mixed", instance="dr", group="web", phase="Unknown"}', values: '1x20'}
      - {series: 'hasys_group_phase{job="mixed", instance="n2", group="web", phase="Degraded"}', values: '1x20'}
      - {series: 'hasys_group_phase{job="mixed", instance="n2", group="db", phase="Starting"}', values: '1x20'}
      - {series: 'hasys_group_phase{job="dark", instance="w", group="web", phase="Unknown"}', values: '1x20'}
      - {series: 'hasys_group_active{job="mixed", instance="n2", group="farm", node="n1"}', values: '1x20'}
      - {series: 'hasys_group_active{job="mixed", instance="n2", group="farm", node="n2"}', values: '1x20'}
      - {series: 'hasys_group_active{job="split", instance="n1", group="web", node="n1"}', values: '1x20'}
      - {series: 'hasys_group_active{job="split", instance="n2", group="web", node="n2"}', values: '1x20'}
      - {series: 'hasys_node_state{job="split", instance="n1", node="n2", state="Lost"}', values: '1x20'}
      - {series: 'hasys_node_state{job="split", instance="n2", node="n2", state="Ready"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: HasysGroupDown, exp_alerts: []}
      - {eval_time: 10m, alertname: HasysNodeLost, exp_alerts: []}
      - eval_time: 10m
        alertname: HasysGroupUnknown
        exp_alerts:
          - exp_labels: {severity: critical, job: dark, group: web}
            exp_annotations: {summary: "No reachable server runs web; run 'hasys status web'"}
      - eval_time: 10m
        alertname: HasysGroupDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: mixed, group: web}
            exp_annotations: {summary: "web is degraded; run 'hasys status web'"}
      - eval_time: 10m
        alertname: HasysGroupNotStarting
        exp_alerts:
          - exp_labels: {severity: critical, job: mixed, group: db}
            exp_annotations: {summary: "db is still starting; run 'hasys status db'"}
      - eval_time: 10m
        alertname: HasysGroupActiveTwice
        exp_alerts:
          - exp_labels: {severity: critical, job: split, group: web}
            exp_annotations: {summary: "web runs on servers that cannot reach each other; run 'hasys status'"}
  - interval: 1m
    input_series:
      - {series: 'hasys_group_backup_failed{job="ward", group="web"}', values: '1x20'}
      - {series: 'hasys_group_backup_failed{job="office", group="web"}', values: '0x20'}
      - {series: 'hasys_group_backup_overdue{job="ward", group="web"}', values: '1x20'}
      - {series: 'hasys_group_backup_overdue{job="office", group="web"}', values: '0x20'}
      - {series: 'hasys_group_backup_mass_change{job="ward", group="web"}', values: '1x20'}
      - {series: 'hasys_group_backup_mass_change{job="office", group="web"}', values: '0x20'}
      - {series: 'hasys_certificate_expiry_time_seconds{certificate="member", job="ward", node="n1"}', values: '5000000x20'}
      - {series: 'hasys_certificate_expiry_time_seconds{certificate="member", job="ward", node="n2"}', values: '6000000x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: HasysBackupFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: ward, group: web}
            exp_annotations: {summary: "A backup of web or the check of its repository has failed; run 'hasys status web'"}
      - eval_time: 10m
        alertname: HasysBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: ward, group: web}
            exp_annotations: {summary: "The backup of web is overdue; run 'hasys status web'"}
      - eval_time: 10m
        alertname: HasysMassChange
        exp_alerts:
          - exp_labels: {severity: critical, job: ward, group: web}
            exp_annotations: {summary: "Unusually many files of web were overwritten, renamed or removed; run 'hasys data backups web'"}
      - eval_time: 20m
        alertname: HasysCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: ward, node: n1, certificate: member}
            exp_annotations: {summary: "The member certificate on n1 expires within 60 days; see 'hasys help certificates'"}
