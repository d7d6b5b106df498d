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
