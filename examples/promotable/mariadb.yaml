# MariaDB with semisynchronous replication, run by the OCF agent from the package resource-agents. The server on the
# Active is promoted. See docs/advanced/ocf-promotable.md for the settings and the replication user.
apiVersion: hasys/v1
kind: Group
metadata: {name: orders}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: server, group: orders}
spec:
  agent: ocf:heartbeat:mariadb
  promotable: true
  parameters:
    binary: /usr/sbin/mariadbd # The default, mysqld_safe, would hide a crash from hasys.
    node_list: n1 n2           # The nodes of the group.
    replication_user: replicator
  secretFile: /etc/mysql/replication.secret  # replication_passwd=...
  checkInterval: 5s
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: orders-ip, group: orders}
spec: {address: 192.0.2.171/24, interface: eth0, after: [server]}
