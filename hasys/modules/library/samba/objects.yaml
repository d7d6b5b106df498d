apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>, after: [<group>-share]}
---
apiVersion: hasys/v1
kind: Share
metadata: {name: <group>-share, group: <group>}
spec: {path: <folder>, protocol: SMB, clients: [<clients>], after: [<group>-data]}
---
# smbd runs on all servers, and nothing else restarts it if it exits.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: 445}
  atVirtualIP: <check-address>
  interval: 1s
  failures: 2
  action: Restart
  restart: {command: [sh, -c, "u=smbd.service; systemctl cat $u >/dev/null 2>&1 || u=smb.service; systemctl restart $u"]}
