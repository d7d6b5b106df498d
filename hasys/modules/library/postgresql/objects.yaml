apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 2m}}
---
when: {data: copies}
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {name: <group>-server, group: <group>}
spec:
  cluster: <cluster>
  firstCopy: <here>                  # its data count; every other node gets a copy of them
  alone: <alone>
  clients: [<clients>]               # let in with TLS and a password; others: pg_hba.conf of every node
---
# The address that writes go to: up once the database confirms commits.
when: {data: copies}
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>, after: [<group>-server]}
---
when: {data: "directory,volume,disk"}
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
when: {data: "directory,volume,disk"}
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec:
  unit: <unit>
  after: [<group>-data, <group>-ip]
  startTimeout: 10m                  # recovery after a crash included
---
# It answers, and does not only run: else it is started anew, then the group moves.
when: {data: "directory,volume,disk"}
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  script: {command: [pg_isready, --cluster, <cluster>, -q]}
  timeout: 10s
  action: Restart
  restart: {resource: <group>-server, startTime: 60s}
