# A group with an address on each of two networks. It keeps serving while either network works. No client connects
# through a router.
apiVersion: hasys/v1
kind: Group
metadata: {name: files}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
  network:
    lost: All            # Leave a node only if it has lost both interfaces.
    gateway: Ignore      # Ignore the loss of the default gateway.
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: office-ip, group: files}
spec: {address: 10.77.0.120/24, interface: eth0}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: plant-ip, group: files}
spec: {address: 10.90.0.120/24, interface: {n1: eth2, n2: ens4}}
