# Three services on two working nodes, with n3 as the shared Standby for all of them (N:1).
apiVersion: hasys/v1
kind: Group
metadata: {name: mail}
spec: {nodes: [{name: n1, priority: 100}, {name: n3, priority: 10}]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: mail-ip, group: mail}
spec: {address: 192.0.2.151/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Group
metadata: {name: files}
spec: {nodes: [{name: n2, priority: 100}, {name: n3, priority: 10}]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: files-ip, group: files}
spec: {address: 192.0.2.152/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Group
metadata: {name: print}
spec: {nodes: [{name: n2, priority: 100}, {name: n1, priority: 50}, {name: n3, priority: 10}]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: print-ip, group: print}
spec: {address: 192.0.2.153/24, interface: eth0}
