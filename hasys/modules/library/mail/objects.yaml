apiVersion: hasys/v1
kind: Group
metadata: {name: <group>}
spec: {nodes: <nodes>, module: <module>, failover: {stopTimeout: 4m}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: <group>-ip, group: <group>}
spec: {address: <address>}
---
when: {data: directory}
# If this server is lost, the other one delivers the mail that Postfix has accepted but not yet delivered.
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: <group>-queue, group: <group>}
spec:
  path: <queue>
  exclude: [dev, etc, lib, pid, private, public, usr]      # Sockets and programs that are local to each server.
  firstCopy: <here>
---
when: {config: replicated}
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: <group>-dovecot-config, group: <group>}
spec: {path: <dovecot-config-folder>, exclude: <config-exclude>, firstCopy: <here>}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-dovecot, group: <group>}
spec:
  unit: dovecot.service
  after: [<group>-data, <group>-queue, <group>-config, <group>-dovecot-config, <group>-ip]
  restart: {startTime: 0s}            # Postfix need not wait, because it queues mail until Dovecot accepts it.
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {name: <group>-postfix, group: <group>}
spec: {unit: <postfix>, after: [<group>-dovecot]}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-imap, group: <group>}
spec:
  tcp: {port: 143, expect: OK}
  atVirtualIP: <check-address>
  action: Restart
  restart: {resource: <group>-dovecot}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {name: <group>-smtp, group: <group>}
spec:
  # systemd cannot identify Postfix's master process, and leftover processes keep the port open without a greeting.
  tcp: {port: 25, expect: "220"}
  atVirtualIP: <check-address>
  interval: 2s
  timeout: 5s
  failures: 2
  action: Restart
  restart: {resource: <group>-postfix}
