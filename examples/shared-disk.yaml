# A web server with its files on a disk that both nodes can reach (SAN, shared SCSI, iSCSI). Only the Active mounts the
# disk. As a second safeguard, create the file system with multi-mount protection: mkfs.ext4 -O mmp DEVICE
apiVersion: hasys/v1
kind: Group
metadata: {name: files}
spec:
  nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: files-ip, group: files}
spec: {address: 192.0.2.110/24, interface: eth0}
---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {name: files-disk, group: files}
spec:
  device: /dev/disk/by-id/wwn-0x5000c500a0b1c2d3-part1   # The same path on every node.
  mountPoint: /srv/files
  fsType: ext4
  options: [noatime]
  check: Preen                 # The fsck before mounting: Preen (as the file system requires) | Never | Full
  killAfter: 3s                # A graceful stop kills processes that still use the mount after this time.
  unmountTimeout: 5s           # Time for a lost node to unmount after its lease, before another node mounts.
---
apiVersion: hasys/v1
kind: Application
metadata: {name: files-web, group: files}
spec:
  after: [files-ip, files-disk]
  run: {command: [nginx, -g, daemon off;, -c, /srv/files/nginx.conf]}
