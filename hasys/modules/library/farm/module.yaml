# Every server runs the service and gets a share of the clients. Use this for stateless services.
name: farm
version: "2"
proven: true
title: {en: "Load-balanced service that runs on all servers", ko: "모든 노드에서 실행되는 부하 분산 서비스"}
include: [address-check]
parameters:
  - name: unit
    type: unit
    title: {en: "Service name, for example nginx.service", ko: "서비스 이름, 예: nginx.service"}
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: port
    type: port
    default: "80"
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print \$4}" | sed "s/.*://" | sort -n', <unit>]
    title: {en: Port, ko: 포트}
  - name: sticky
    type: flag
    default: "no"
    title: {en: "Must all connections of one client reach the same server (sessions in memory)?", ko: "한 클라이언트의 모든 연결이 같은 서버로 가야 합니까 (메모리에 있는 세션)?"}
needs:
  - test: [systemctl, cat, <unit>]
    else: there is no service of that name; install it on every server
listens:
  - {port: <port>}
prepare:
  - run: [systemctl, disable, --now, <unit>]
