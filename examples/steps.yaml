# The remaining kinds of step: a command with an undo command, a delay, a systemd service, and an OCF resource.
apiVersion: hasys/v1
kind: Group
metadata: {name: steps}
spec:
  nodes: [{name: n1}, {name: n2}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: steps-ip, group: steps}
spec: {address: 192.0.2.130/24, interface: eth0}
---
apiVersion: hasys/v1
kind: Command
metadata: {name: open-firewall, group: steps}
spec:                                          # Runs once per start. The undo runs at each graceful stop.
  run: {command: [nft, add, element, inet, filter, served, "{ 192.0.2.130 }"], timeout: 10s}
  undo: {command: [nft, delete, element, inet, filter, served, "{ 192.0.2.130 }"], timeout: 10s}
  onStartFailure: Continue                     # A failed undo does not block the stop either.
---
apiVersion: hasys/v1
kind: Delay
metadata: {name: settle, group: steps}
spec: {duration: 500ms, after: [steps-ip]}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: web-server, group: steps}
spec: {unit: nginx.service, after: [settle, open-firewall], startTimeout: 30s, stopTimeout: 20s}
---
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: cache, group: steps}
spec:                                          # An OCF resource agent starts, monitors and stops the service.
  agent: ocf:heartbeat:redis
  parameters: {config: /etc/redis/redis.conf}
  after: [steps-ip]
---
apiVersion: hasys/v1
kind: ScheduledJobs
metadata: {name: jobs, group: steps}
spec:                                          # cron and systemd run these jobs on the Active only.
  timers: [site-backup.timer]
  files: [/etc/cron.d/site]
  after: [web-server]
