# PostgreSQL (Debian's packages) on a shared disk, with a virtual IP that clients use.
apiVersion: hasys/v1
kind: Group
metadata: {name: db}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
  failover: {mode: Auto, stopTimeout: 3m}      # Longer than the database's stop timeout.
---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {name: db-disk, group: db}
spec: {device: /dev/disk/by-id/wwn-0x5000c500a0b1c2d4-part1, mountPoint: /srv/postgresql, options: [noatime], unmountTimeout: 10s}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: db-ip, group: db}
spec: {address: 192.0.2.120/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Database
metadata: {name: db-server, group: db}
spec:
  after: [db-disk, db-ip]                      # Stops before the address, so it can notify its clients.
  user: postgres
  workingDirectory: /srv/postgresql
  start: [/usr/lib/postgresql/15/bin/pg_ctl, -D, /srv/postgresql/data, -l, /srv/postgresql/log, -w, -t, "300", start]
  stop: [/usr/lib/postgresql/15/bin/pg_ctl, -D, /srv/postgresql/data, -m, fast, -w, stop]
  status: [/usr/lib/postgresql/15/bin/pg_isready, -q]
  startTimeout: 5m                             # Includes crash recovery.
  stopTimeout: 2m
