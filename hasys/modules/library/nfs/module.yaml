name: nfs
version: "2"
proven: true
title: {en: NFS file server, ko: NFS 파일 서버}
about:
  en: "It moves with the files: NFS-Ganesha for a replicated directory, the kernel's server for a volume or disk, which gives clients with NFSv4 their locks back."
  ko: "파일과 함께 옮겨 갑니다. 복제 디렉터리는 NFS-Ganesha, 볼륨이나 디스크는 커널 NFS 서버입니다. 커널 서버는 NFSv4 클라이언트의 잠금을 유지합니다."
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /srv/files
    title: {en: The folder that clients mount, ko: 클라이언트가 마운트할 폴더}
  - name: clients
    title: {en: "The network that may mount it, like 192.0.2.0/24", ko: "마운트할 수 있는 네트워크, 예: 192.0.2.0/24"}
needs:
  - test: [sh, -c, "command -v ganesha.nfsd && find /usr/lib* -path '*/ganesha/libfsalvfs.so' | grep -q ."]
    else: "apt install nfs-ganesha nfs-ganesha-vfs"
    when: {data: directory}
  - test: [sh, -c, "command -v rpc.nfsd nfsdcld"]
    else: "there is no NFS server: apt install nfs-kernel-server"
    when: {data: "volume,disk"}
prepare:
  # Free the port for the NFS server that hasys starts.
  - run: [sh, -c, "for u in nfs-ganesha nfs-server; do ! systemctl cat $u.service >/dev/null 2>&1 || systemctl disable --now $u.service; done"]
    when: {data: directory}
notes:
  en: "Clients mount <address>:<folder>. A server can have one such group at a time: hasys starts the NFS server where the group is, and no service of systemd does."
  ko: "클라이언트는 <address>:<folder> 를 마운트합니다. 한 서버에는 이런 그룹을 하나만 둘 수 있습니다. NFS 서버는 systemd 서비스가 아니라 hasys가 그룹이 있는 서버에서 시작합니다."
