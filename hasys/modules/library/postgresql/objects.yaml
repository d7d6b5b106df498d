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
  firstCopy: <here>                  # initialPrimary: This node's data is copied to every other node.
  alone: <alone>
  clients: [<clients>]               # Allowed with TLS and a password. Add others to pg_hba.conf.
  sharedConfig: true                 # The standbys follow the primary's configuration files.
---
# The address for writes. It comes up once the database acknowledges commits.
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
  after: [<group>-data, <group>-config, <group>-ip]
  startTimeout: 10m                  # Includes crash recovery.
---
# Checks that the database responds. If it does not, hasys restarts it and then fails the group over.
when: {data: "directory,volume,disk"}
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  script: {command: [sh, -c, 'exec pg_isready --cluster "$0" -q ${HASYS_ADDRESS:+-h "$HASYS_ADDRESS"}', <cluster>]}
  atVirtualIP: <check-address>
  timeout: 10s
  action: Restart
  restart: {resource: <group>-server, startTime: 60s}
