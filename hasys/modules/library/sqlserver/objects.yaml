apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 6m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec: {unit: mssql-server.service, after: [<group>-data, <group>-ip], startTimeout: 30m, stopTimeout: 5m}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-server, startTime: 2m}
