# Web servers on three nodes share the clients of one address. Their database runs on a pair of nodes and starts first.
apiVersion: hasys/v1
kind: Group
metadata: {name: shop}
spec:
  mode: Farm
  nodes: [{name: n1}, {name: n2}, {name: n3}]
  needs: [orders]                        # It may run on any of its nodes.
---
apiVersion: hasys/v1
kind: Application
metadata: {name: shop-web, group: shop}
spec:
  run: {command: [nginx, -g, "daemon off;"]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: shop-ip, group: shop}
spec: {address: 192.0.2.190/24, interface: eth0, after: [shop-web]}
---
apiVersion: hasys/v1
kind: Group
metadata: {name: orders}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {name: orders-db, group: orders}
spec: {cluster: 15/main}
---
# The address to which the web servers connect.
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: orders-ip, group: orders}
spec: {address: 192.0.2.191/24, interface: eth0, after: [orders-db]}
