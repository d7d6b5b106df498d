name: altibase
version: "2"
title: {en: Altibase, ko: Altibase}
about:
  en: "Written from Altibase's documents and not run by us. conf/altibase.properties and the licence must be the same on all servers."
  ko: "알티베이스 문서를 보고 작성했으며 직접 실행해 보지 않았습니다. conf/altibase.properties와 라이선스는 모든 서버에서 같아야 합니다."
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: home
    type: path
    default: /home/altibase/altibase_home
    title: {en: Where the program is installed on every server, ko: 모든 서버에서 프로그램이 설치된 곳}
  - name: sid
    default: mydb
    title: {en: Name of the database, ko: 데이터베이스 이름}
  - name: user
    default: altibase
    title: {en: The user who owns it, ko: 소유한 사용자}
  - name: folder
    type: directory
    default: /srv/altibase
    title: {en: "The folder with its data, control and log files", ko: "데이터, 컨트롤, 로그 파일이 있는 폴더"}
  - name: port
    type: port
    default: "20300"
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
  - test: [test, -d, <home>]
    else: the program is not installed there
  - test: [pgrep, --version]
    else: "pgrep is missing: install procps"
prepare:
  - run: [sh, -c, '! pgrep -f "^$0/bin/altibase( |\$)" || { echo "shut the database down first"; exit 1; }', <home>]
