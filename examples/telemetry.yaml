# A web page behind a virtual IP, with a monitor that detects the first response after a failover. `hasys events --history page`
# shows the timeline. Configure the export of metrics in node.yaml on each node (see docs/advanced/monitoring.md):
#   telemetry:
#     prometheus: {port: 7414}
#     otlp: {endpoint: "http://192.0.2.200:4317", interval: 15s}
# grafana/hasys.json is a dashboard for these metrics.
apiVersion: hasys/v1
kind: Group
metadata: {name: page}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: page-ip, group: page}
spec: {address: 192.0.2.120/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: page-server, group: page}
spec:
  after: [page-ip]
  run: {command: [python3, -m, http.server, "8090"], workingDirectory: /srv}
  restart: {startTime: 100ms}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: answers, group: page}
spec:
  http: {url: "http://192.0.2.120:8090/"}
  interval: 200ms            # The time of the first response is accurate to one interval.
  timeout: 150ms
  action: Alert
