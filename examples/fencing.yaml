# Power fencing for two servers. Each node needs the packages fence-agents and ipmitool, and the secret file (chmod 600)
# with one option per line, such as password=...
# The option ip is the address of the management board, not of the node itself.
apiVersion: hasys/v1
kind: Fencing
metadata: {name: n1}             # The node to fence.
spec:
  agent: fence_ipmilan           # Or the absolute path of a compatible program.
  options: {ip: 192.0.2.21, username: hasys, lanplus: "1"}
  secretFile: /etc/hasys/n1.fence
  action: Reboot                 # Reboot | Off
  delay: 5s                      # How long the node must be lost before it is fenced.
  timeout: 60s                   # The timeout of the agent.
  wait: 1h                       # Groups with programs or file systems wait this long, or until the node is fenced.
---
apiVersion: hasys/v1
kind: Fencing
metadata: {name: n2}
spec:
  agent: fence_ipmilan
  options: {ip: 192.0.2.22, username: hasys, lanplus: "1"}
  secretFile: /etc/hasys/n2.fence
  nodes: [n1]                    # The nodes that can reach the device. The default is every other node.
  wait: 1h
