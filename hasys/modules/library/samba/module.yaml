name: samba
version: "3"
title: {en: Windows shares (Samba), ko: 윈도우 공유 (Samba)}
proven: true
include: [storage, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /srv/files
    title: {en: Directory to share, ko: 공유할 디렉터리}
  - name: clients
    title: {en: "Allowed client network, for example 192.0.2.0/24", ko: "허용할 클라이언트 네트워크, 예: 192.0.2.0/24"}
needs:
  - test: [sh, -c, "systemctl cat smbd.service || systemctl cat smb.service"]     # Red Hat and SUSE use the second name.
    install: [samba]
listens:
  - {port: 445, setting: bind interfaces only = no}
prepare:
  - run: [sh, -c, "grep -q '^include = /run/hasys/smb.conf' /etc/samba/smb.conf || echo 'include = /run/hasys/smb.conf' >>/etc/samba/smb.conf"]
  - run: [sh, -c, "u=smbd.service; systemctl cat $u >/dev/null 2>&1 || u=smb.service; systemctl enable --now $u"]
notes:
  en: "Clients open \\\\<address>\\<group>-share. Users and passwords (smbpasswd) are not replicated; keep them identical on all servers."
  ko: "클라이언트는 \\\\<address>\\<group>-share 로 엽니다. 사용자와 암호(smbpasswd)는 복제되지 않으므로 모든 노드에서 동일하게 유지하십시오."
