# MariaDB on a volume that DRBD replicates between two nodes, without shared storage. "hasys data volume create" and "hasys
# new mariadb" create the volume, the database and their objects. This file shows such a group in full.
apiVersion: hasys/v1
kind: Group
metadata: {name: ledger}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
  failover:
    gates: [ledger-copy]       # A node may take the group only while its replica passes this monitor.
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: ledger-ip, group: ledger}
spec: {address: 192.0.2.150/24, interface: eth0}
---
# The volume is promoted before the mount and demoted after the unmount. Promotion is never forced, and requires an
# UpToDate local disk.
apiVersion: hasys/v1
kind: ReplicatedVolume
metadata: {name: ledger-data, group: ledger}
spec:
  drbdResource: r0             # The name in drbd.conf. The resource must have one volume.
  device: /dev/drbd0           # The same path on every node.
  mountPoint: /srv/ledger
  fsType: ext4
  options: [noatime]
  promoteTimeout: 30s          # Time for the old Primary to step down and the local disk to be UpToDate.
  unmountTimeout: 5s           # Time for a lost node to unmount after its lease, before another is promoted.
---
apiVersion: hasys/v1
kind: Database
metadata: {name: ledger-db, group: ledger}
spec:
  after: [ledger-ip, ledger-data]
  user: mysql
  workingDirectory: /srv/ledger/mysql
  start: [sh, /srv/ledger/mysql/start]       # Must return when the database is serving.
  stop: [mariadb-admin, --no-defaults, -S, /srv/ledger/mysql/sock, -u, mysql, shutdown]
  status: [mariadb-admin, --no-defaults, -S, /srv/ledger/mysql/sock, -u, mysql, --silent, ping]
  stopTimeout: 90s
---
# The precondition for a failover. The other node may be gone when it is evaluated, so a lost connection does not fail
# it.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: ledger-copy, group: ledger}
spec: {replication: {volume: ledger-data, inSync: 100, disconnectedAllowed: true}, on: Standby, interval: 2s, failures: 1}
---
# Raises an alert if a disk or a connection is faulty, or if more than 64 MiB are out of sync.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: ledger-replication, group: ledger}
spec: {replication: {volume: ledger-data, outOfSync: 67108864}, on: All, failures: 3, action: Alert}
