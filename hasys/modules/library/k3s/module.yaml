name: k3s
version: "4"
title: {en: "K3s server with its state", ko: "K3s 서버와 모든 상태"}
about:
  en: "Based on the K3s documentation; this module is untested. One server runs at a time, with embedded SQLite. Agents connect to the virtual IP; add it with --tls-san."
  ko: "K3s 문서를 보고 작성했으며 테스트하지 않은 모듈입니다. 내장 SQLite를 쓰는 서버 하나가 실행됩니다. 에이전트는 대표 IP로 접속하며 --tls-san으로 추가하십시오."
include: [storage, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/lib/rancher/k3s
    title: {en: Data directory, ko: 데이터 디렉터리}
  - name: port
    type: port
    default: "6443"
    title: {en: Port, ko: 포트}
  - name: data
    type: choice
    of: [volume, disk]
    default: volume
    title: {en: Storage type, ko: 스토리지 유형}
    help:
      en: "volume: DRBD replicates a local disk between the servers (create it with 'hasys data volume create'). disk: all servers share one disk (SAN)."
      ko: "volume: DRBD가 노드 간에 로컬 디스크를 복제합니다('hasys data volume create'로 만듭니다). disk: 모든 노드가 디스크 하나를 공유합니다(SAN)."
needs:
  - test: [systemctl, cat, k3s.service]
    else: "install k3s with the same version and token on every server"
listens:
  - {port: <port>}
prepare:
  - run: [systemctl, disable, --now, k3s.service]
  # Pods outlive the service, and would write to the data while it is copied.
  - run: [sh, -c, '! systemctl is-active -q kubepods.slice || systemctl stop kubepods.slice']
