name: postgresql
version: "5"
proven: true
title: {en: PostgreSQL with a replica on every server, ko: 모든 노드에 데이터 사본이 있는 PostgreSQL}
include: [storage, config, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: clients
    type: network
    # Detect the network on this server that contains the address.
    find: [sh, -c, 'case $0 in *:*) v=6 ;; *) v=4 ;; esac; ip -$v route show match "$0" proto kernel | { read -r net rest; echo "$net"; }', <address>]
    title: {en: "Allowed client network (TLS and a password are required)", ko: "TLS와 비밀번호로 접속할 수 있는 클라이언트의 네트워크"}
  - name: cluster
    # Debian's clusters, and the data directories of the units of Red Hat's and PGDG's packages.
    find:
      - sh
      - -c
      - |
        set -- $({ ls -d /etc/postgresql/*/*; systemctl show -p Environment 'postgres*' | grep -o 'PGDATA=/[^ ]*'; } 2>/dev/null |
          sed 's/^PGDATA=//; s|/*$||' | sort -u | while read -r dir; do [ ! -e "$dir/postgresql.conf" ] || echo "$dir"; done)
        [ $# = 1 ] && echo "${1#/etc/postgresql/}"
    title:
      en: "Database cluster as listed by pg_lsclusters, for example 15/main, or its data directory"
      ko: "pg_lsclusters에 표시되는 데이터베이스 클러스터(예: 15/main) 또는 데이터 디렉터리"
  - name: data
    type: choice
    of: [copies, directory, volume, disk]
    default: copies
    title: {en: Storage type, ko: 스토리지 유형}
    help:
      en: |
        streaming: PostgreSQL streaming replication maintains a replica on every server; a standby takes over immediately.
        directory, volume, disk: hasys, DRBD or shared storage provides the files; the standby must start PostgreSQL during a failover.
      ko: |
        streaming: PostgreSQL 스트리밍 복제로 노드마다 사본을 유지하므로 보조 사본이 즉시 이어받습니다.
        directory, volume, disk: hasys, DRBD 또는 공유 스토리지가 파일을 제공하며, 보조 사본은 장애 절체 때 PostgreSQL을 시작합니다.
  - name: alone
    type: choice
    when: {data: copies}
    of: [GoOn, Wait]
    default: GoOn
    title: {en: When only one replica is left, ko: 사본이 하나만 남으면}
    help:
      en: "Continue acknowledges commits without a second replica; Wait blocks commits until a second replica is available."
      ko: "Continue: 다른 사본 없이 커밋을 완료합니다. Wait: 두 번째 사본이 생길 때까지 커밋을 대기시킵니다."
  - name: folder
    type: directory
    when: {data: "directory,volume,disk"}
    find: [sh, -c, 'pg_conftool -s "${0%/*}" "${0#*/}" show data_directory', <cluster>]
    title: {en: Data directory, ko: 데이터 디렉터리}
  - name: unit
    type: unit
    when: {data: "directory,volume,disk"}
    find: [sh, -c, 'echo "postgresql@${0%/*}-${0#*/}.service"', <cluster>]
    title: {en: Service name, ko: 서비스 이름}
  - name: config-folder
    type: directory
    when: {data: directory}
    advanced: true
    find: [echo, /etc/postgresql/<cluster>]
    title: {en: Configuration directory, ko: 설정 디렉터리}
needs:
  # This test uses no parameter, so that it runs before the first prompt.
  - test:
      - sh
      - -c
      - |
        for file in /etc/postgresql/*/*/postgresql.conf /usr/bin/postgres /usr/pgsql-*/bin /usr/lib/postgresql[0-9]*/bin \
          /usr/local/pgsql/bin /usr/local/bin/postgres /usr/local/lib/hasys/postgresql-*; do [ ! -e "$file" ] || exit 0; done
        grep -rqsE '^ExecStart=[^ ]*/(postgres|postmaster|pg_ctl)( |$)' /etc/systemd/system /usr/lib/systemd/system
    install: [postgresql]
  - test: [sh, -c, 'case $0 in /*) ;; *) test -e "/etc/postgresql/$0/postgresql.conf" ;; esac', <cluster>]
    else: "there is no PostgreSQL <cluster>: install the version that the other server has"
  - test: [sh, -c, 'case $0 in /*) test -e "$0/postgresql.conf" ;; esac', <cluster>]
    else: "<cluster> is not a PostgreSQL data directory: install the version that the other server has, and create an empty cluster there"
  - test: [sh, -c, 'case $0 in /*) exit 1 ;; esac', <cluster>]
    else: "this storage type needs Debian's layout: choose streaming, or run 'hasys protect --no-module'"
    when: {data: "directory,volume,disk"}
  - test: [sh, -c, 'test "$(pg_conftool -s "${0%/*}" "${0#*/}" show ssl)" = on', <cluster>]
    else: "clients need TLS, but it is disabled in postgresql.conf: run make-ssl-cert generate-default-snakeoil, then set 'ssl = on' with that certificate"
    when: {data: "directory,volume,disk"}
prepare:
  # Disable the start at boot, and let clients connect at the virtual IP.
  - run: [sh, -c, 'sed -i s/^auto/manual/ "/etc/postgresql/$0/start.conf" && systemctl daemon-reload', <cluster>]
    undo-if: [sh, -c, 'grep -q ^auto "/etc/postgresql/$0/start.conf"', <cluster>]
    undo: [sh, -c, 'sed -i s/^manual/auto/ "/etc/postgresql/$0/start.conf" && systemctl daemon-reload', <cluster>]
    when: {data: "directory,volume,disk"}
  - run: [sh, -c, 'echo "listen_addresses = ''*''" >"/etc/postgresql/$0/conf.d/hasys-clients.conf"', <cluster>]
    undo: [rm, -f, /etc/postgresql/<cluster>/conf.d/hasys-clients.conf]
    when: {data: "directory,volume,disk"}
  - run: [sh, -c, 'cd "/etc/postgresql/$0" && { grep -qF " $1 " pg_hba.conf || echo "hostssl all all $1 scram-sha-256" >>pg_hba.conf; }', <cluster>, <clients>]
    undo-if: [sh, -c, '! grep -qF " $1 " "/etc/postgresql/$0/pg_hba.conf"', <cluster>, <clients>]
    undo: [sed, -i, '\|^hostssl all all <clients> scram-sha-256$|d', /etc/postgresql/<cluster>/pg_hba.conf]
    when: {data: "directory,volume,disk"}
  - run: [systemctl, stop, <unit>]
    when: {data: "directory,volume,disk"}
notes:
  en: |
    Clients connect to <address>: psql -h <address> -U postgres
    A password is required. Set the initial password on the server that holds the virtual IP: sudo -u postgres psql -c '\password'
  ko: |
    클라이언트는 <address>로 접속합니다: psql -h <address> -U postgres
    비밀번호가 필요합니다. 처음에는 이 주소가 있는 서버에서 정하십시오: sudo -u postgres psql -c '\password'
