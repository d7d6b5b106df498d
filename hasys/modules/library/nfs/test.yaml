title: NFSv3
packages: [nfs-ganesha, nfs-ganesha-vfs, rpcbind, libnfs-utils]
set: {clients: 10.77.0.0/24, data: directory}
server: |
  install -d -m 1777 /srv/files
  systemctl enable --now rpcbind
write: nfs-cp /etc/hostname "nfs://<address>/srv/files/$n?version=3"
read: nfs-ls "nfs://<address>/srv/files?version=3" | awk '$NF ~ /^[0-9]+$/ {print $NF}'
kill: ganesha.nfsd
---
# After a start, no file can be opened until all earlier clients have reconnected or 12 s have passed. These clients
# never reconnect.
title: NFSv4
packages: [nfs-ganesha, nfs-ganesha-vfs, rpcbind, libnfs-utils]
set: {clients: 10.77.0.0/24, data: directory}
server: |
  install -d -m 1777 /srv/files
  systemctl enable --now rpcbind
write: nfs-cp /etc/hostname "nfs://<address>/srv/files/$n?version=4"
read: nfs-ls "nfs://<address>/srv/files?version=4" | awk '$NF ~ /^[0-9]+$/ {print $NF}'
kill: ganesha.nfsd
