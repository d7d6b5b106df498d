# MariaDB with files that are identical on both servers at all times. It needs no shared disk, partition or DRBD.
apiVersion: hasys/v1
kind: Group
metadata: {name: orders}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: orders-data, group: orders}
spec:
  path: /var/lib/mysql
  initialPrimary: n1           # This node's files are used at the first start and copied to the others.
  exclude: ["*.pid"]           # These files stay local to each server.
  resyncLimit: 200MB/s         # Leaves bandwidth for clients during a resync.
  compareLimit: 50MB/s         # Leaves disk time for clients during the weekly comparison.
  compareHours: {begin: "22:00", end: "06:00"}
---
# Keeps the configuration identical on both servers. An edit on the Active reaches the other server automatically.
apiVersion: hasys/v1
kind: ConfigFile
metadata: {name: orders-settings, group: orders}
spec: {path: /etc/mysql/mariadb.conf.d/90-orders.cnf}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: orders-db, group: orders}
spec: {unit: mariadb.service, after: [orders-data, orders-settings]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: orders-ip, group: orders}
spec: {address: 192.0.2.170/24, interface: eth0, after: [orders-db]}
