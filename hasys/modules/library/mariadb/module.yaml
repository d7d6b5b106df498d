name: mariadb
version: "2"
title: {en: MariaDB or MySQL, ko: MariaDB 또는 MySQL}
proven: true
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find the database, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: unit
    type: unit
    default: mariadb.service
    find: [sh, -c, "for u in mariadb mysql mysqld; do systemctl cat $u.service >/dev/null 2>&1 && echo $u.service && exit; done; exit 1"]
    title: {en: Its service, ko: 서비스}
  - name: folder
    type: directory
    default: /var/lib/mysql
    find: [sh, -c, "$(command -v mariadbd || command -v mysqld || echo /usr/sbin/mysqld) --verbose --help 2>/dev/null | sed -n 's/^datadir *//p' | sed 's,/$,,'"]
    title: {en: The folder with its data, ko: 데이터 폴더}
  - name: socket
    type: path
    default: /run/mysqld/mysqld.sock
    find: [sh, -c, "$(command -v mariadbd || command -v mysqld || echo /usr/sbin/mysqld) --verbose --help 2>/dev/null | sed -n 's/^socket  *//p'"]
    title: {en: Its socket, ko: 소켓}
needs:
  - test: [sh, -c, "command -v mariadbd || command -v mysqld || test -x /usr/sbin/mysqld"]
    else: "no MariaDB or MySQL is installed: apt install mariadb-server"
prepare:
  - run: [systemctl, disable, --now, <unit>]
notes:
  en: "Clients find it at <address>. If they cannot connect: bind-address = 0.0.0.0 in its settings, on every server."
  ko: "클라이언트는 <address>로 접속합니다. 접속되지 않으면 모든 서버의 설정에서 bind-address = 0.0.0.0으로 바꾸십시오."
