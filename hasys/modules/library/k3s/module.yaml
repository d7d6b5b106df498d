name: k3s
version: "2"
title: {en: "K3s, its server with all state", ko: "K3s 서버와 모든 상태"}
about:
  en: "Written from the documents of K3s and not run by us: one server at a time, with its embedded SQLite. Agents connect to the virtual address; add it with --tls-san."
  ko: "K3s 문서를 보고 작성했으며 직접 실행해 보지 않았습니다. 내장 SQLite를 쓰는 서버 하나가 실행됩니다. 에이전트는 가상 주소로 접속하며 --tls-san으로 추가하십시오."
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/lib/rancher/k3s
    title: {en: The folder with its data, ko: 데이터 폴더}
  - name: port
    type: port
    default: "6443"
    title: {en: Its port, ko: 포트}
  - name: data
    type: choice
    of: [volume, disk]
    default: volume
    title: {en: How the other server gets the data, ko: 다른 서버가 데이터를 얻는 방법}
    help:
      en: "volume: a disk of each server, kept the same by DRBD ('hasys volume create' makes it). disk: one that all servers reach (SAN)."
      ko: "volume: 각 서버의 디스크를 DRBD가 똑같이 유지합니다('hasys volume create'로 만듭니다). disk: 모든 서버가 연결된 디스크(SAN)입니다."
needs:
  - test: [systemctl, cat, k3s.service]
    else: "install k3s, the same version and token everywhere"
prepare:
  - run: [systemctl, disable, --now, k3s.service]
  # Pods outlive the service, and would write to the data while it is copied.
  - run: [sh, -c, '! systemctl is-active -q kubepods.slice || systemctl stop kubepods.slice']
