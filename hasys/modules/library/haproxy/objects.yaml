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
kind: ConfigFile
metadata: {name: <group>-settings, group: <group>}
spec: {path: <settings>, reload: {command: [systemctl, reload, haproxy.service]}}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec: {unit: haproxy.service, after: [<group>-settings, <group>-ip]}
