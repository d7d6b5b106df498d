name: mariadb
version: "5"
title: {en: MariaDB or MySQL, ko: MariaDB 또는 MySQL}
proven: true
include: [storage, config, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: unit
    type: unit
    default: mariadb.service
    # On Red Hat, mysql.service is an alias that disappears when the unit is disabled.
    find: [sh, -c, "for u in mariadb mysqld mysql; do systemctl cat $u.service >/dev/null 2>&1 && echo $u.service && exit; done; exit 1"]
    title: {en: Service name, ko: 서비스 이름}
  - name: folder
    type: directory
    default: /var/lib/mysql
    find: [sh, -c, "$(PATH=$PATH:/usr/sbin:/usr/libexec; command -v mariadbd || command -v mysqld) --verbose --help 2>/dev/null | sed -n 's/^datadir *//p' | sed 's,/$,,'"]
    title: {en: Data directory, ko: 데이터 디렉터리}
  - name: socket
    type: path
    default: /run/mysqld/mysqld.sock
    find: [sh, -c, "$(PATH=$PATH:/usr/sbin:/usr/libexec; command -v mariadbd || command -v mysqld) --verbose --help 2>/dev/null | sed -n 's/^socket  *//p'"]
    title: {en: Socket path, ko: 소켓 경로}
  - name: port
    type: port
    default: "3306"
    advanced: true
    find: [sh, -c, "$(PATH=$PATH:/usr/sbin:/usr/libexec; command -v mariadbd || command -v mysqld) --print-defaults | tr ' ' '\\n' | sed -n 's/^--port=//p' | tail -n 1"]
    title: {en: Port, ko: 포트}
  - name: config-folder
    type: directory
    when: {data: directory}
    advanced: true
    default: /etc/mysql
    find: [sh, -c, 'grep -qs "^!includedir /etc/my.cnf.d" /etc/my.cnf && echo /etc/my.cnf.d; for d in /etc/mysql /etc/my.cnf.d; do [ ! -d $d ] || echo $d; done']
    title: {en: Configuration directory, ko: 설정 디렉터리}
  - name: config-file
    type: path
    when: {config: replicated}
    optional: true
    advanced: true
    find: [sh, -c, 'test -f /etc/my.cnf && test -s /etc/my.cnf && test ! -L /etc/my.cnf && ! grep -qis "^[^#]*password *=" /etc/my.cnf && echo /etc/my.cnf']
    title: {en: "Configuration file outside that directory to synchronize, for example /etc/my.cnf", ko: "설정 디렉터리 밖에 있는 동기화할 설정 파일, 예: /etc/my.cnf"}
needs:
  - test: [sh, -c, "PATH=$PATH:/usr/sbin:/usr/libexec; command -v mariadbd || command -v mysqld"]
    install: [mariadb-server]
listens:
  - port: <port>
    addresses: [sh, -c, <file:listen-addresses.sh>, addresses, <unit>, bind]
    setting: bind-address = 0.0.0.0
  - port: <port>
    addresses: [sh, -c, <file:listen-addresses.sh>, addresses, <unit>, networking]
    setting: skip-networking = 0
prepare:
  - run: [systemctl, disable, --now, <unit>]
notes:
  en: "Clients connect to <address>, port <port>."
  ko: "클라이언트는 <address>의 <port>번 포트로 접속합니다."
