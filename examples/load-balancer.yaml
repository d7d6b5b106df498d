# Two web servers behind one address. The cluster nodes run no web server. The Active distributes the clients between
# the two servers.
apiVersion: hasys/v1
kind: Group
metadata: {name: front}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: LoadBalancer
metadata: {name: web, group: front}
spec:
  address: 192.0.2.180
  port: 80
  servers:
    - {address: 192.0.2.181}
    - {address: 192.0.2.182, weight: 2}     # Gets twice as many clients.
  check: {http: {path: /health}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: front-ip, group: front}
spec: {address: 192.0.2.180/24, interface: eth0, after: [web]}
