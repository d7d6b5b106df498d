name: sqlserver
version: "4"
title: {en: "SQL Server for Linux", ko: "리눅스용 SQL Server"}
about:
  en: "Based on Microsoft's documentation; this module is untested. All servers need the same server name: run sp_dropserver, then sp_addserver with the name that clients use."
  ko: "마이크로소프트 문서를 보고 작성했으며 테스트하지 않은 모듈입니다. 서버 이름을 하나로 하십시오: sp_dropserver 후 클라이언트가 쓰는 이름으로 sp_addserver."
include: [storage, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/opt/mssql
    title: {en: Data directory, ko: 데이터 디렉터리}
  - name: port
    type: port
    default: "1433"
    title: {en: Port, ko: 포트}
  - name: data
    type: choice
    of: [volume, disk, directory]
    default: volume
    title: {en: Storage type, ko: 스토리지 유형}
    help:
      en: |
        volume: DRBD replicates a local disk between the servers (create it with 'hasys data volume create').
        disk: all servers share one disk (SAN).
        directory: hasys replicates the files. Only this type reaches a DR site. It is slower, and the vendor may not support its file system (FUSE).
      ko: |
        volume: DRBD가 노드 간에 로컬 디스크를 복제합니다('hasys data volume create'로 만듭니다).
        disk: 모든 노드가 디스크 하나를 공유합니다(SAN).
        directory: hasys가 파일을 복제합니다. DR 사이트에는 이 유형만 복제됩니다. 더 느리고, 제조사가 이 파일 시스템(FUSE)을 지원하지 않을 수 있습니다.
needs:
  - test: [systemctl, cat, mssql-server.service]
    else: "install the same version of mssql-server on every server"
listens:
  - {port: <port>}
prepare:
  - run: [systemctl, disable, --now, mssql-server.service]
