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
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec:
  unit: <unit>
  after: [<group>-data, <group>-ip]
  startTimeout: 10m                   # recovery after a crash included
---
# It answers queries, and does not only run: else it is started anew, then the group moves.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  script: {command: [sh, -c, <file:mariadb-answers.sh>, answers, <socket>]}
  timeout: 10s
  action: Restart
  restart: {resource: <group>-server, startTime: 60s}
