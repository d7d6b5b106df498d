name: sqlserver
version: "2"
title: {en: "SQL Server for Linux", ko: "리눅스용 SQL Server"}
about:
  en: "Written from Microsoft's documents and not run by us. One server name for all: sp_dropserver, sp_addserver with the name that clients use."
  ko: "마이크로소프트 문서를 보고 작성했으며 직접 실행해 보지 않았습니다. 서버 이름을 하나로 하십시오: sp_dropserver 후 클라이언트가 쓰는 이름으로 sp_addserver."
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/opt/mssql
    title: {en: The folder with its data, ko: 데이터 폴더}
  - name: port
    type: port
    default: "1433"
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
  - test: [systemctl, cat, mssql-server.service]
    else: "install mssql-server, the same version everywhere"
prepare:
  - run: [systemctl, disable, --now, mssql-server.service]
