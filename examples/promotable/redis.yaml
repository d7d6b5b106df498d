# Redis with a replica on each server, run by the OCF agent from the package resource-agents. The replica on the Active
# is promoted. See docs/advanced/ocf-promotable.md for the settings in /etc/redis/redis.conf.
apiVersion: hasys/v1
kind: Group
metadata: {name: cache}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}  # The first start replicates the data of n1.
---
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: server, group: cache}
spec:
  agent: ocf:heartbeat:redis
  promotable: true
  checkInterval: 5s
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: cache-ip, group: cache}
spec: {address: 192.0.2.170/24, interface: eth0, after: [server]}
