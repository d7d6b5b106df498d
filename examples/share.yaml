# File shares for network clients. Each is served at one address by whichever server is up.
apiVersion: hasys/v1
kind: Group
metadata: {name: files}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: files-data, group: files}
spec: {path: /srv/files, initialPrimary: n1}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: files-ip, group: files}
spec: {address: 192.0.2.175/24, interface: eth0, after: [files-data]}
---
# Windows clients find the address under this name. For clients in other networks, add winsServers.
apiVersion: hasys/v1
kind: NetbiosName
metadata: {name: files-name, group: files}
spec: {name: FILES, after: [files-ip]}
---
# On each node, smb.conf must end with this line: include = /run/hasys/smb.conf
apiVersion: hasys/v1
kind: Share
metadata: {name: offers, group: files}
spec: {path: /srv/files/offers, protocol: SMB, readOnly: true, clients: [192.0.2.0/24], after: [files-ip]}
---
apiVersion: hasys/v1
kind: Group
metadata: {name: plans}
spec: {nodes: [{name: n1, priority: 50}, {name: n2, priority: 100}]}
---
# An NFS export from a shared disk. A ReplicatedDirectory also works. The address starts last and stops first.
apiVersion: hasys/v1
kind: SharedDisk
metadata: {name: plans-disk, group: plans}
spec: {device: /dev/disk/by-id/plans, mountPoint: /srv/plans}
---
apiVersion: hasys/v1
kind: Share
metadata: {name: plans, group: plans}
spec: {path: /srv/plans, clients: [192.0.2.0/24], options: [no_root_squash], after: [plans-disk]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: plans-ip, group: plans}
spec: {address: 192.0.2.176/24, interface: eth0, after: [plans]}
