apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 6m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: <group>-listener, group: <group>}
spec:
  after: [<group>-data, <group>-ip]
  agent: ocf:heartbeat:oralsnr
  parameters: {sid: "<sid>", home: <home>, user: "<user>"}
  timeouts: {stop: 30s}
---
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: <group>-server, group: <group>}
spec:
  after: [<group>-data, <group>-listener]     # The database registers with the listener when it starts.
  agent: ocf:heartbeat:oracle
  parameters:
    sid: "<sid>"
    home: <home>
    user: "<user>"
    monuser: "<monitor-user>"
    monprofile: "<monitor-user>PROFILE"
    shutdown_method: immediate
  secretFile: <secret-file>
  checkInterval: 30s
  timeouts: {start: 30m, stop: 5m, monitor: 1m}       # The start includes crash recovery.
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-answers, group: <group>}
spec:
  tcp: {port: <port>}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-listener, startTime: 2m}
