# Every server runs the service and gets a share of the clients. Use this for stateless services.
name: farm
version: "1"
proven: true
title: {en: "A service that runs on all servers, which share its clients", ko: "모든 서버가 함께 실행하며 클라이언트를 나누는 서비스"}
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: unit
    type: unit
    title: {en: "The service, like nginx.service", ko: "서비스 이름, 예: nginx.service"}
  - name: port
    type: port
    default: "80"
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print \$4}" | sed "s/.*://" | sort -n', <unit>]
    title: {en: Its port, ko: 포트}
  - name: sticky
    type: flag
    default: "no"
    title: {en: "Must all connections of one client reach the same server (sessions in memory)?", ko: "한 클라이언트의 모든 연결이 같은 서버로 가야 합니까 (메모리에 있는 세션)?"}
needs:
  - test: [systemctl, cat, <unit>]
    else: there is no service of that name, install it on every server
prepare:
  - run: [systemctl, disable, --now, <unit>]
