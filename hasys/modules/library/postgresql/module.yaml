name: postgresql
version: "3"
proven: true
title: {en: PostgreSQL with a copy of its data on every server, ko: 모든 서버에 데이터 사본이 있는 PostgreSQL}
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find the database, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: clients
    type: network
    # Detect the network on this server that contains the address.
    find: [sh, -c, 'case $0 in *:*) v=6 ;; *) v=4 ;; esac; ip -$v route show match "$0" proto kernel | { read -r net rest; echo "$net"; }', <address>]
    title: {en: "The network whose clients may come in, with TLS and a password", ko: "TLS와 비밀번호로 접속할 수 있는 클라이언트의 네트워크"}
  - name: cluster
    find: [sh, -c, 'set -- /etc/postgresql/*/*/postgresql.conf; [ $# = 1 ] && echo "$1" | cut -d/ -f4,5']
    title: {en: "The database, as pg_lsclusters calls it, like 15/main", ko: "pg_lsclusters에 나오는 데이터베이스, 예: 15/main"}
  - name: data
    type: choice
    of: [copies, directory, volume, disk]
    default: copies
    title: {en: How the other server gets the data, ko: 다른 서버가 데이터를 얻는 방법}
    help:
      en: |
        copies: PostgreSQL itself keeps a copy on every server; the other one takes over at once.
        directory, volume, disk: hasys, DRBD or a storage keeps the files; the other server starts PostgreSQL first.
      ko: |
        copies: PostgreSQL이 서버마다 사본을 유지하므로 다른 서버가 바로 이어받습니다.
        directory, volume, disk: hasys, DRBD 또는 스토리지가 파일을 유지하며, 다른 서버는 먼저 PostgreSQL을 시작합니다.
  - name: alone
    type: choice
    when: {data: copies}
    of: [GoOn, Wait]
    default: GoOn
    title: {en: When one copy is left, ko: 사본이 하나만 남으면}
    help:
      en: "GoOn confirms commits that it alone has; Wait lets them wait for a second copy."
      ko: "GoOn: 그 사본에만 있는 커밋도 확인합니다. Wait: 두 번째 사본이 생길 때까지 커밋이 기다립니다."
  - name: folder
    type: directory
    when: {data: "directory,volume,disk"}
    find: [sh, -c, 'pg_conftool -s "${0%/*}" "${0#*/}" show data_directory', <cluster>]
    title: {en: The folder with its data, ko: 데이터 폴더}
  - name: unit
    type: unit
    when: {data: "directory,volume,disk"}
    find: [sh, -c, 'echo "postgresql@${0%/*}-${0#*/}.service"', <cluster>]
    title: {en: Its service, ko: 서비스}
needs:
  - test: [test, -e, /etc/postgresql/<cluster>/postgresql.conf]
    else: "there is no PostgreSQL <cluster>: install the version that the other server has"
  - test: [sh, -c, 'test "$(pg_conftool -s "${0%/*}" "${0#*/}" show ssl)" = on', <cluster>]
    else: "clients come in with TLS, which its postgresql.conf does not have on: make-ssl-cert generate-default-snakeoil, then 'ssl = on' with that certificate"
    when: {data: "directory,volume,disk"}
prepare:
  # Disable the start at boot, and let clients connect at the virtual IP.
  - run: [sh, -c, 'cd "/etc/postgresql/$0" && sed -i s/^auto/manual/ start.conf && echo "listen_addresses = ''*''" >conf.d/hasys-clients.conf && { grep -qF " $1 " pg_hba.conf || echo "hostssl all all $1 scram-sha-256" >>pg_hba.conf; } && systemctl daemon-reload', <cluster>, <clients>]
    when: {data: "directory,volume,disk"}
  - run: [systemctl, stop, <unit>]
    when: {data: "directory,volume,disk"}
notes:
  en: |
    Clients find it at <address>: psql -h <address> -U postgres
    That asks for a password. Give the first one on the server that has the address: sudo -u postgres psql -c '\password'
  ko: |
    클라이언트는 <address>로 접속합니다: psql -h <address> -U postgres
    비밀번호가 필요합니다. 처음에는 이 주소가 있는 서버에서 정하십시오: sudo -u postgres psql -c '\password'
