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
when: {settings: "*"}
apiVersion: hasys/v1
kind: ConfigFile
metadata: {name: <group>-settings, group: <group>}
spec: {path: <settings>, reload: {command: [systemctl, reload, <unit>]}, after: [<group>-config]}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-server, group: <group>}
spec: {unit: <unit>, after: [<group>-data, <group>-config, <group>-settings, <group>-ip]}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-server}
