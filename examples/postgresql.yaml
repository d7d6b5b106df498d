# PostgreSQL with a replica on each of two servers, kept in sync by its own replication. It needs neither a shared disk
# nor DRBD.
apiVersion: hasys/v1
kind: Group
metadata: {name: ledger}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {name: ledger-db, group: ledger}
spec:
  cluster: 15/main             # The name that pg_lsclusters shows, the same on every node.
  initialPrimary: n1           # This node's data is used at the first start and copied to the others.
  withoutStandby: Continue     # Keep serving with one replica. With Wait, commits wait for a second one.
  sharedConfig: true           # The standbys follow the primary's configuration files.
---
# The address for writes. It comes up once the database acknowledges commits.
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: ledger-ip, group: ledger}
spec: {address: 192.0.2.160/24, interface: eth0, after: [ledger-db]}
---
# An address for read-only clients that tolerate slightly stale data. It runs on a standby server whenever one is
# available.
apiVersion: hasys/v1
kind: Group
metadata: {name: ledger-read}
spec: {nodes: [{name: n2, priority: 100}, {name: n1, priority: 50}]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: ledger-read-ip, group: ledger-read}
spec: {address: 192.0.2.161/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: ledger-read-copy, group: ledger-read}
spec: {replica: {group: ledger, database: ledger-db, maxLag: 10s}, on: All, action: Prefer, interval: 1s}
---
# An address whose clients stay connected while the database moves. It needs the package pgbouncer on both nodes, and a
# group of its own, so that it does not move with the database.
apiVersion: hasys/v1
kind: Group
metadata: {name: ledger-pooler}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}], needs: [ledger]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: ledger-pooler-ip, group: ledger-pooler}
spec: {address: 192.0.2.162/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Pooler
metadata: {name: ledger-pooler, group: ledger-pooler}
spec: {databaseGroup: ledger, database: ledger-db, settings: {default_pool_size: "40"}, after: [ledger-pooler-ip]}
