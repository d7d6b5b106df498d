apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 2m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-service, group: <group>}
spec: {unit: <unit>, after: [<group>-data, <group>-ip]}
---
# This monitor only alerts, because the module does not know how long the service takes to open its port.
when: {port: "*"}
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  atVirtualIP: <check-address>
  failures: 6
