name: altibase
version: "4"
title: {en: Altibase, ko: Altibase}
about:
  en: "Based on Altibase's documentation; this module is untested. conf/altibase.properties and the licence must be the same on all servers."
  ko: "알티베이스 문서를 보고 작성했으며 테스트하지 않은 모듈입니다. conf/altibase.properties와 라이선스는 모든 노드에서 같아야 합니다."
include: [storage, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: home
    type: path
    default: /home/altibase/altibase_home
    title: {en: Installation directory on every server, ko: 모든 노드의 설치 디렉터리}
  - name: sid
    default: mydb
    title: {en: Database name, ko: 데이터베이스 이름}
  - name: user
    default: altibase
    title: {en: Operating system user that owns the database, ko: 데이터베이스를 소유한 운영 체제 사용자}
  - name: folder
    type: directory
    default: /srv/altibase
    title: {en: "Directory for the data, control and log files", ko: "데이터, 컨트롤, 로그 파일이 있는 디렉터리"}
  - name: port
    type: port
    default: "20300"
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
  - test: [test, -d, <home>]
    else: the installation directory does not exist
  - test: [pgrep, --version]
    else: "pgrep is missing: install procps"
prepare:
  - run: [sh, -c, '! pgrep -f "^$0/bin/altibase( |\$)" || { echo "shut the database down first"; exit 1; }', <home>]
