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
kind: Application
metadata: {name: <group>-machine, group: <group>}
spec:
  after: [<group>-data]
  runsIn:                            # Fencing kills the guest there. libvirt numbers starts with 1 to 5 digits.
    - machine.slice/machine-qemu\x2d?\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d??\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d???\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d????\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d?????\x2d<escaped:domain>.scope
  start: {command: [sh, -c, <file:start.sh>, start, <domain>, <folder>], timeout: 5m}
  stop: {command: [sh, -c, <file:stop.sh>, stop, <domain>], timeout: 5m}
  status: {command: [sh, -c, <file:status.sh>, status, <domain>]}
