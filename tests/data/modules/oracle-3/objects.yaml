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
  env: {ORACLE_HOME: <home>, ORACLE_SID: <sid>}
  # runuser applies the user's limits.conf and stays in the control group that fencing kills.
  start: [runuser, -u, <user>, --, sh, -c, <file:start.sh>, start]
  stop: [runuser, -u, <user>, --, sh, -c, <file:stop.sh>, stop]
  # This uses setpriv, because runuser would log a session for each check.
  status: [sh, -c, 'exec setpriv --reuid="$0" --regid="$(id -g "$0")" --init-groups sh -c "$1"', <user>, <file:status.sh>]
  checkInterval: 30s                  # Each check is a SYSDBA login, which Oracle audits.
  statusTimeout: 1m
  startTimeout: 30m                   # Includes crash recovery.
  stopTimeout: 5m
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-server, startTime: 2m}
