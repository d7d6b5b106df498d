name: firebird
version: "2"
title: {en: Firebird, ko: Firebird}
proven: true
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: unit
    type: unit
    default: firebird3.0.service
    find: [sh, -c, "systemctl list-unit-files --no-legend 'firebird*.service' | awk '!/@/ {print $1; exit}'"]
    title: {en: Service name, ko: 서비스 이름}
  - name: folder
    type: directory
    default: /var/lib/firebird/3.0
    find: [sh, -c, "ls -d /var/lib/firebird/[0-9]* | tail -n 1"]
    title: {en: "Directory for the databases and user accounts (security3.fdb)", ko: "데이터베이스와 사용자(security3.fdb)가 있는 디렉터리"}
  - name: port
    type: port
    default: "3050"
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print \$4}" | sed "s/.*://" | sort -n', <unit>]
    title: {en: Port, ko: 포트}
needs:
  - test: [systemctl, cat, <unit>]
    else: "there is no such service: apt install firebird3.0-server"
prepare:
  - run: [systemctl, disable, --now, <unit>]
notes:
  en: "Clients connect to <address>. If they cannot connect, clear RemoteBindAddress in firebird.conf on every server. Keep ForcedWrites on (gstat -h shows it)."
  ko: "클라이언트는 <address>로 접속합니다. 접속되지 않으면 모든 서버의 firebird.conf에서 RemoteBindAddress를 비우십시오. ForcedWrites는 켜 두십시오(gstat -h로 확인)."
