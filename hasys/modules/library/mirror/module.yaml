# The questions and prerequisites of this module. 'hasys help reference/modules' explains each field.
name: mirror
version: "3"
proven: true
title: {en: Any systemd service with its data, ko: systemd 서비스와 그 데이터}
include: [storage, cloud, address-check]
parameters:
  - name: unit
    type: unit
    title: {en: "Service name, for example myapp.service", ko: "서비스 이름, 예: myapp.service"}
  - name: folder
    type: directory
    title: {en: Data directory, ko: 데이터 디렉터리}
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: port
    type: port
    optional: true
    # The lowest TCP port of the service, preferably one that is not restricted to the loopback address.
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print (\$4 ~ /^(127\.|.::1.:)/), \$4}" | sed "s/ .*:/ /" | sort -k1,1n -k2,2n | cut -d" " -f2', <unit>]
    title: {en: TCP port for the health check, ko: 상태 검사 TCP 포트}
needs:
  - test: [systemctl, cat, <unit>]
    else: there is no service of that name; install it on every server
listens:
  - {port: <port>, when: {port: "*"}}
prepare:
  - run: [systemctl, disable, --now, <unit>]      # From now on, hasys starts the service.
