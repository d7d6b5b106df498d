name: redis
version: "5"
title: {en: Redis or Valkey, ko: Redis 또는 Valkey}
about:
  en: "What 'appendonly yes' has written is on the other server too. Without it a failover loses what came since the last snapshot."
  ko: "'appendonly yes'로 기록된 것은 다른 노드에도 있습니다. 설정하지 않으면 장애 절체 때 마지막 스냅샷 이후의 내용을 잃습니다."
proven: true
include: [storage, config, cloud, address-check]
parameters:
  - name: unit
    type: unit
    default: redis-server.service
    find:
      - sh
      - -c
      - |
        for u in redis-server valkey-server redis valkey; do systemctl cat $u.service >/dev/null 2>&1 && echo $u.service && exit; done
        # SUSE has only instances of a template.
        systemctl list-units --all --plain --no-legend 'redis@*.service' 'valkey@*.service' | awk '{ print $1 }'
    title: {en: Service name, ko: 서비스 이름}
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/lib/redis
    find:
      - sh
      - -c
      - |
        file=$(systemctl show -p ExecStart "$0" | grep -o '/[^ ]*\.conf' | head -n 1)
        cat ${file:-/etc/redis/redis.conf /etc/valkey/valkey.conf /etc/redis.conf} 2>/dev/null |
          sed -n 's/^dir  *//p' | tail -n 1 | tr -d '"' | sed 's,/$,,'
      - <unit>
    title: {en: Data directory, ko: 데이터 디렉터리}
  - name: port
    type: port
    default: "6379"
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print \$4}" | sed "s/.*://" | sort -n', <unit>]
    title: {en: Port, ko: 포트}
  - name: config-folder
    type: directory
    when: {data: directory}
    advanced: true
    default: /etc/redis
    find: [sh, -c, 'case $0 in valkey*) echo /etc/valkey ;; esac', <unit>]
    title: {en: Configuration directory, ko: 설정 디렉터리}
needs:
  - test: [systemctl, cat, <unit>]
    install: [redis-server]
listens:
  - port: <port>
    addresses: [sh, -c, <file:listen-addresses.sh>, addresses, <unit>, bind]
    setting: bind 0.0.0.0
  - port: <port>
    addresses: [sh, -c, <file:listen-addresses.sh>, addresses, <unit>, protected-mode]
    setting: requirepass PASSWORD
prepare:
  - run: [systemctl, disable, --now, <unit>]
notes:
  en: "Clients connect to <address>, port <port>."
  ko: "클라이언트는 <address>, 포트 <port>로 접속합니다."
