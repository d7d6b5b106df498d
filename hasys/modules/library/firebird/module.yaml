name: firebird
version: "4"
title: {en: Firebird, ko: Firebird}
proven: true
include: [storage, config, cloud, address-check]
parameters:
  - name: unit
    type: unit
    default: firebird3.0.service
    find: [sh, -c, "systemctl list-unit-files --no-legend 'firebird*.service' | awk '!/@/ {print $1; exit}'"]
    title: {en: Service name, ko: 서비스 이름}
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/lib/firebird/3.0
    find: [sh, -c, "ls -d /var/lib/firebird /var/lib/firebird/[0-9]* 2>/dev/null | tail -n 1"]
    title: {en: "Directory for the databases and user accounts (security3.fdb)", ko: "데이터베이스와 사용자(security3.fdb)가 있는 디렉터리"}
  - name: port
    type: port
    default: "3050"
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print \$4}" | sed "s/.*://" | sort -n', <unit>]
    title: {en: Port, ko: 포트}
  - name: config-folder
    type: directory
    when: {data: directory}
    advanced: true
    default: /etc/firebird
    title: {en: Configuration directory, ko: 설정 디렉터리}
needs:
  - test: [systemctl, cat, <unit>]
    install: [firebird3.0-server]
listens:
  - port: <port>
    addresses: [sh, -c, 'file="$0/${1##*/}/firebird.conf"; [ -e "$file" ] || file=$0/firebird.conf; sed -n "s/^RemoteBindAddress *= *\([^ #]*\).*/\1/p" "$file" | tail -n 1; echo "$file"', /etc/firebird, <folder>]
    setting: RemoteBindAddress =
prepare:
  - run: [systemctl, disable, --now, <unit>]
notes:
  en: "Clients connect to <address>. Keep ForcedWrites on (gstat -h shows it)."
  ko: "클라이언트는 <address>로 접속합니다. ForcedWrites는 켜 두십시오(gstat -h로 확인)."
