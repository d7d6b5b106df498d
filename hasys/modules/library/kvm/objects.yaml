apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 16m}}
---
when: {address: "*"}
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
when: {tpm-folder: "*"}
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: <group>-tpm, group: <group>}
spec: {path: <tpm-folder>, firstCopy: <here>}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: <group>-machine, group: <group>}
spec:
  after: [<group>-data, <group>-tpm]
  runsIn:                            # Fencing kills the guest there. libvirt numbers starts with 1 to 5 digits.
    - machine.slice/machine-qemu\x2d?\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d??\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d???\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d????\x2d<escaped:domain>.scope
    - machine.slice/machine-qemu\x2d?????\x2d<escaped:domain>.scope
  start:
    command: [sh, -c, "<file:common.sh><file:edits.sh><file:host-state.sh><file:start.sh>", start, <domain>, <folder>, "<tpm-folder>"]
    timeout: 5m
  stop: {command: [sh, -c, "<file:agent.sh><file:active.sh><file:stop.sh>", stop, <domain>], timeout: 5m}
  status: {command: [sh, -c, "<file:active.sh><file:status.sh>", status, <domain>]}
  quiesce:
    when: {agent: "yes"}
    freeze: [sh, -c, "<file:agent.sh><file:vss.sh><file:freeze.sh>", freeze, <domain>, <folder>]
    thaw: [sh, -c, <file:thaw.sh>, thaw, <domain>]
  drill:
    start:
      command: [sh, -c, "<file:common.sh><file:edits.sh><file:host-state.sh><file:agent.sh><file:drill-setup.sh>(<file:start.sh>) || exit 1; <file:drill-wait.sh>",
                drill, <domain>, <folder>, "<tpm-folder>", "<agent>", "180", "900"]
      timeout: 20m
    kvm: true
    skipMonitors: [<group>-disks, <group>-port, <group>-settings]
  migration:
    when: {move: "live,save"}
    # After 240 s the guest is paused so that the copy can finish, and after 300 s live migration is aborted. Saving
    # the memory may then take 240 s.
    send: [sh, -c, "<file:common.sh><file:send.sh>", send, <domain>, <folder>, <data>, <move>, "240", "300", "240"]
    receive: [sh, -c, "<file:common.sh><file:receive.sh>", receive, <domain>, <folder>, <data>]
    timeout: 10m
---
# Takes over what 'virsh edit' has changed, and reports a new disk that is not replicated.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-settings, group: <group>}
spec:
  script:
    command:
      [sh, -c, "<file:common.sh><file:edits.sh><file:host-state.sh><file:settings.sh>", settings, <domain>, <folder>, "<tpm-folder>"]
  interval: 10s
  timeout: 1m
---
# QEMU pauses a guest whose write finds no space, and never resumes it.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-disks, group: <group>}
spec:
  script: {command: [sh, -c, "<file:disks.sh>", disks, <domain>, <folder>]}
  interval: 10s
  timeout: 1m
  failures: 1
---
# A guest that has crashed or hangs still counts as running for libvirt.
when: {agent: "yes"}
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-agent, group: <group>}
spec:
  script: {command: [sh, -c, "<file:agent.sh><file:alive.sh>", alive, <domain>]}
  startDelay: 2m
  interval: 10s
  timeout: 1m
  failures: 12                       # A guest that reboots may wait 90 s for a device without using its disks.
  action: Restart
  # A guest whose agent was removed would not answer on another node either.
  restart: {resource: <group>-machine, startTime: 5m, retries: 2, then: Alert}
---
when: {port: "*"}
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-port, group: <group>}
spec:
  tcp: {host: "<guest-address>", port: <port>}
  startDelay: 5m
  interval: 30s
  failures: 4
