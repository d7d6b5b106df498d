# One example of each kind of monitor. Monitors are health checks in addition to a group's own resources.
apiVersion: hasys/v1
kind: Group
metadata: {name: shop}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: shop-ip, group: shop}
spec: {address: 192.0.2.110/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: shop-app, group: shop}
spec:
  after: [shop-ip]
  run: {command: [python3, -m, http.server, "8080"], workingDirectory: /srv}
---
# Checks processes by name or command line. A command restarts a missing process, at most 5 times in a row. If that does
# not help, the group fails over.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: helpers, group: shop}
spec:
  process: {names: [crond], patterns: ["*/usr/bin/stock-feed --live*"], need: All}
  interval: 5s
  failures: 2
  action: Restart
  restart: {command: [/etc/init.d/stock-feed, start], startTime: 30s, retries: 5, backoff: 10s, then: Failover}
---
# Restarts the application in place unless 1 to 50 workers are running.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: workers, group: shop}
spec:
  processCount: {name: python3, minimum: 1, maximum: 50}
  action: Restart
  restart: {resource: shop-app}
---
# Checks both networks. With "on: All", the check runs on every node and also shows the state of the Standby.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: cables, group: shop}
spec:
  network: {interfaces: [eth0, eth1], need: All}
  on: All
---
# Pings the gateway from every node. If only the Active loses it, the group fails over. If all nodes lose it, the group
# stays.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: gateway, group: shop}
spec:
  ping: {addresses: [192.0.2.1], gateway: true, need: Any}
  on: All
  action: Failover
---
# Fails after 10 consecutive checks above the limit. Checks in the first 2 minutes do not count.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: busy, group: shop}
spec: {cpu: {limit: 95}, interval: 10s, failures: 10, startDelay: 2m, action: Failover}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: memory, group: shop}
spec: {memory: {limit: 90}, interval: 30s, action: Alert}
---
# Checks that a file system is mounted and writable, that it has free space, and that a disk responds.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: mounts, group: shop}
spec: {mount: {paths: [/srv]}, action: Failover}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: space, group: shop}
spec: {volume: {path: /srv, usedLimit: 90, write: true}, interval: 30s, timeout: 10s}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: disk, group: shop}
spec: {volume: {device: /dev/sdb}, interval: 10s, timeout: 8s, action: Failover}
---
# hasys restores a lost address automatically. The group fails over only if the address is still missing after 25 s.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: address, group: shop}
spec: {virtualIP: {resources: [shop-ip]}, failures: 5, action: Failover}
---
# The limit is in bytes per second.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: traffic, group: shop}
spec: {traffic: {interface: eth0, maximum: 110000000}, failures: 6}
---
# Checks a port, a URL and an address.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: port, group: shop}
spec: {tcp: {host: 192.0.2.110, port: 8080}}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: page, group: shop}
spec:
  http: {url: "http://192.0.2.110:8080/health", statuses: [200], contains: ok}
  action: Restart
  restart: {resource: shop-app, startTime: 20s, retries: 2}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: own-address, group: shop}
spec: {ip: {addresses: [192.0.2.110]}}
---
# A custom check. Exit status 0 means healthy.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: condition, group: shop}
spec: {script: {command: [/usr/local/bin/may-serve], user: nobody}, interval: 30s, timeout: 20s, on: All, action: Failover}
---
apiVersion: hasys/v1
kind: Group
metadata: {name: stock}
spec:
  nodes: [{name: n2, priority: 100}, {name: n1, priority: 50}]
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: stock-serves, group: shop}
spec: {group: {name: stock, phases: [Running]}}
---
# Checks a systemd unit, with a separate action for each kind of failure.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: time, group: shop}
spec:
  service: {unit: chrony.service, notStarted: Alert, crashed: Restart, hung: Failover, restarting: Ignore}
  restart: {command: [systemctl, restart, chrony.service]}
---
# Checks the hasys processes.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: hasys, group: shop}
spec: {hasys: {}, on: All}
