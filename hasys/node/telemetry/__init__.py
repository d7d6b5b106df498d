"""Export metrics and traces from a separate process, ``hasys telemetry run``, on nodes whose node.yaml enables it.

The process is an ordinary API client. The store, agent and guard do not import OpenTelemetry, carry none of its cost,
and are unaffected if this process dies. Every exporter reports on the whole cluster, so one surviving exporter is
enough. Two exporters use the same names and IDs for the same data (docs/advanced/monitoring.md).
"""
