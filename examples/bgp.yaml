# A group whose nodes are in different subnets. The Active announces the addresses through its own BIRD or FRR.
# Configure the daemon first; see `hasys help bgp`.
apiVersion: hasys/v1
kind: Group
metadata: {name: portal}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: portal-ip, group: portal}
spec: {address: 192.0.2.100/32, bgp: true}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: portal-ip6, group: portal}
spec: {address: "2001:db8:100::100/128", bgp: true}
