# Two servers at the primary site and one at a remote site. Failover to n3 is manual (hasys switchover shop --to n3).
# There the service has an address in the remote network, and a DNS name directs the clients to it.
# See docs/guides/disaster-recovery.md.
apiVersion: hasys/v1
kind: Group
metadata: {name: shop}
spec:
  nodes:
    - {name: n1, priority: 100}
    - {name: n2}
    - {name: n3, takeover: Manual} # This is the default if n3 is a member at another site.
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: shop-ip, group: shop}
spec: {address: 192.0.2.100/24, interface: eth0, nodes: [n1, n2]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: shop-ip-there, group: shop}
spec: {address: 198.51.100.100/24, interface: eth0, nodes: [n3]}
---
apiVersion: hasys/v1
kind: DnsName
metadata: {name: shop-name, group: shop}
spec:
  after: [shop-ip, shop-ip-there]
  name: shop.example.com
  servers: [192.0.2.53, 198.51.100.53]      # One server at each site that accepts updates.
  keyFile: /etc/hasys/dns.key               # Run tsig-keygen hasys >/etc/hasys/dns.key, and copy it to each node.
---
apiVersion: hasys/v1
kind: Application
metadata: {name: shop-web, group: shop}
spec:
  after: [shop-ip, shop-ip-there]
  run: {command: [nginx, -g, daemon off;]}
