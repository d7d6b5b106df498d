apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>}
---
when: {data: directory}
apiVersion: hasys/v1
kind: Application
metadata: {name: <group>-share, group: <group>}
spec:
  after: [<group>-data]
  run: {command: [sh, -c, <file:ganesha.sh>, ganesha, <folder>, <clients>]}
  restart: {startTime: 0s}            # The next step waits until the server responds.
---
# Delays the address until the server has registered with rpcbind and responds, but for no more than a second.
when: {data: directory}
apiVersion: hasys/v1
kind: Command
metadata: {name: <group>-ready, group: <group>}
spec:
  after: [<group>-share]
  run: {command: [sh, -c, "timeout 1 sh -c 'until rpcinfo -t 127.0.0.1 100003 4; do sleep 0.01; done' >/dev/null 2>&1; true"]}
---
when: {data: directory}
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: 2049}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-share, startTime: 30s}
---
when: {data: "volume,disk"}
apiVersion: hasys/v1
kind: Application
metadata: {name: <group>-server, group: <group>}
spec:
  after: [<group>-data]
  start: {command: [sh, -c, <file:start.sh>, start, <group>, <folder>]}
  stop: {command: [sh, -c, '! grep -qFx "$1" /run/hasys/nfs-server || rpc.nfsd 0', stop, <folder>]}
  status: {command: [sh, -c, 'grep -qFx "$1" /run/hasys/nfs-server && ! grep -qx 0 /proc/fs/nfsd/threads', status, <folder>]}
  restart: {startTime: 0s}            # The start script returns when the server is ready.
---
when: {data: "volume,disk"}
apiVersion: hasys/v1
kind: Share
metadata: {name: <group>-share, group: <group>}
spec: {path: <folder>, clients: [<clients>], after: [<group>-server]}
---
# The address starts last, so that the files are available when clients connect.
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>, after: [<group>-share, <group>-ready]}
