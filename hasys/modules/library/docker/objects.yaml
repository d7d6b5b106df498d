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
kind: Application
metadata: {name: <group>-container, group: <group>}
spec:
  after: [<group>-data, <group>-ip]
  runsIn: ["<container>.slice/docker*.scope"]               # Fencing kills the container there.
  start: {command: [sh, -c, <file:start.sh>, start, <container>], timeout: 5m}
  stop: {command: [docker, stop, -t, "30", <container>], timeout: 60s}
  status: {command: [sh, -c, 'test "$(docker container inspect -f "{{.State.Running}}" "$1")" = true', status, <container>]}
