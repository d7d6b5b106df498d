# A web server behind a virtual IP. One node is Active, and the other is the Standby.
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: web-ip, group: web}
spec: {address: 192.0.2.100/24}                      # Assigned to the interface in that network.
---
apiVersion: hasys/v1
kind: Application
metadata: {name: web-app, group: web}
spec:
  after: [web-ip]                                      # Start order: the address starts first.
  run: {command: [python3, -m, http.server, "8080"], workingDirectory: /srv, stopTimeout: 5s}
  restart: {retries: 3, startTime: 1s, backoff: 500ms}  # Restarts in place before a failover is considered.
