name: nfs
version: "4"
proven: true
title: {en: NFS file server, ko: NFS 파일 서버}
about:
  en: "The NFS server fails over with the files. A replicated directory uses NFS-Ganesha. A volume or disk uses the kernel NFS server, which lets NFSv4 clients reclaim their locks."
  ko: "NFS 서버가 파일과 함께 절체됩니다. 복제 디렉터리는 NFS-Ganesha, 볼륨이나 디스크는 커널 NFS 서버입니다. 커널 서버는 NFSv4 클라이언트의 잠금을 유지합니다."
include: [storage, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /srv/files
    title: {en: Directory to export, ko: 클라이언트가 마운트할 디렉터리}
  - name: clients
    title: {en: "Allowed client network, for example 192.0.2.0/24", ko: "허용할 클라이언트 네트워크, 예: 192.0.2.0/24"}
needs:
  - test: [sh, -c, "command -v ganesha.nfsd && find /usr/lib* -path '*/ganesha/libfsalvfs.so' | grep -q ."]
    install: [nfs-ganesha, nfs-ganesha-vfs]
    when: {data: directory}
  - test: [sh, -c, "command -v rpc.nfsd nfsdcld"]
    install: [nfs-kernel-server]
    when: {data: "volume,disk"}
prepare:
  # Free the port for the NFS server that hasys starts.
  - run: [sh, -c, "! systemctl cat $0 >/dev/null 2>&1 || systemctl disable --now $0", nfs-ganesha.service]
    undo-if: [systemctl, is-active, -q, nfs-ganesha.service]
    undo: [systemctl, enable, --now, nfs-ganesha.service]
    when: {data: directory}
  - run: [sh, -c, "! systemctl cat $0 >/dev/null 2>&1 || systemctl disable --now $0", nfs-server.service]
    undo-if: [systemctl, is-active, -q, nfs-server.service]
    undo: [systemctl, enable, --now, nfs-server.service]
    when: {data: directory}
notes:
  en: "Clients mount <address>:<folder>. A server can run only one NFS group at a time. hasys, not systemd, starts the NFS server on the group's Active node."
  ko: "클라이언트는 <address>:<folder> 를 마운트합니다. 한 노드에는 이런 그룹을 하나만 둘 수 있습니다. NFS 서버는 systemd 서비스가 아니라 hasys가 그룹이 있는 서버에서 시작합니다."
