name: haproxy
version: "2"
proven: true
title: {en: HAProxy in front of backend servers, ko: 백엔드 서버 앞단의 HAProxy}
include: [cloud]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: settings
    type: path
    default: /etc/haproxy/haproxy.cfg
    title: {en: "Configuration file to synchronize across all servers", ko: 모든 노드에 동기화할 설정 파일}
needs:
  - test: [systemctl, cat, haproxy.service]
    install: [haproxy]
prepare:
  - run: [systemctl, disable, --now, haproxy.service]
