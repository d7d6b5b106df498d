apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 2m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
when: {config-file: "*"}
apiVersion: hasys/v1
kind: ConfigFile
metadata: {name: <group>-config-file, group: <group>}
spec: {path: <config-file>}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec:
  unit: <unit>
  after: [<group>-data, <group>-config, <group>-config-file, <group>-ip]
  startTimeout: 10m                   # A recovery or a stop may take longer while it makes progress.
  stopTimeout: 90s
---
# Checks that the database responds to queries. If it does not, hasys restarts it and then fails the group over.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  script: {command: [sh, -c, <file:mariadb-answers.sh>, answers, <socket>, "<port>"]}
  atVirtualIP: <check-address>
  timeout: 10s
  action: Restart
  restart: {resource: <group>-server, startTime: 60s}
