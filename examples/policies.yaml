# Policies for automatic failover. The example is a shop whose disk is replicated to n2 by its own mechanism.
apiVersion: hasys/v1
kind: Group
metadata: {name: orders}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]     # Prefer n1, even if both nodes boot together.
  failover:
    mode: Auto                                                    # Or Manual. "hasys maintenance on orders --failover-only" suspends it.
    gates: [replica, local-disk, may-serve]                       # Each must pass before a node may take the group.
    limit: {failovers: 3, within: 10m, quiet: 1h}                 # Then Blocked, until an operator acts or 1h is quiet.
    failback: {quiet: 30m}                                        # Return to n1 once it has been healthy for 30m.
    rebootFailedNode: true                                        # Needs "reboot: {command: [systemctl, reboot]}" in node.yaml.
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: orders-ip, group: orders}
spec: {address: 192.0.2.140/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Application
metadata: {name: orders-app, group: orders}
spec:
  after: [orders-ip]
  run: {command: [/opt/orders/serve], user: orders}
---
# The last line of the script's output is the percentage that is in sync.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: replica, group: orders}
spec: {script: {command: [/usr/local/bin/replica-in-sync], minimum: 95}, on: Standby, interval: 5s, failures: 1}
---
# Checks that the replica is not mounted on the Standby.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: local-disk, group: orders}
spec: {mount: {paths: [/srv/orders], unmounted: true}, on: Standby, interval: 5s, failures: 1}
---
# A custom precondition. Exit status 0 allows the failover.
apiVersion: hasys/v1
kind: Monitor
metadata: {name: may-serve, group: orders}
spec: {script: {command: [/usr/local/bin/may-serve], user: nobody}, on: Standby, interval: 10s, failures: 1}
