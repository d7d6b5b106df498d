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
kind: Database
metadata: {name: <group>-server, group: <group>}
spec:
  after: [<group>-data, <group>-ip]
  user: <user>
  env: {ORACLE_HOME: <home>, ORACLE_SID: <sid>}
  start: [sh, -c, <file:start.sh>, start]
  stop: [sh, -c, <file:stop.sh>, stop]
  startTimeout: 30m                   # recovery after a crash included
  stopTimeout: 5m
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  action: Restart
  restart: {resource: <group>-server, startTime: 2m}
