apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 7m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
# Represents the pods, which outlive k3s.service. It stops after the server, so that nothing restarts the pods.
apiVersion: hasys/v1
kind: Application
metadata: {name: <group>-pods, group: <group>}
spec:
  after: [<group>-data, <group>-ip]
  runsIn: [kubepods.slice, kubepods]  # For the systemd and cgroupfs drivers. Fencing kills the pods there.
  start: {command: [sh, -c, "sleep infinity &"]}
  restart: {startTime: 0s}
  stop: {command: [sh, -c, <file:stop-pods.sh>, stop], timeout: 60s}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec: {unit: k3s.service, after: [<group>-pods], startTimeout: 30m, stopTimeout: 5m}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-server, startTime: 2m}
