name: oracle
version: "5"
title: {en: Oracle Database, ko: Oracle Database}
about:
  en: "Uses the OCF agents oracle and oralsnr; this module is untested with Oracle itself. The parameter file, listener.ora and tnsnames.ora must be the same on all servers, with the virtual IP in the last two."
  ko: "OCF 에이전트 oracle과 oralsnr을 사용하며, 실제 Oracle로는 테스트하지 않은 모듈입니다. 파라미터 파일, listener.ora, tnsnames.ora는 모든 노드에서 같아야 하고, listener.ora와 tnsnames.ora에는 대표 IP를 쓰십시오."
include: [storage, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: home
    type: path
    default: /opt/oracle/product/19c/dbhome_1
    title: {en: Installation directory on every server, ko: 모든 노드의 설치 디렉터리}
  - name: sid
    default: ORCL
    title: {en: Database name, ko: 데이터베이스 이름}
  - name: user
    default: oracle
    title: {en: Operating system user that owns the database, ko: 데이터베이스를 소유한 운영 체제 사용자}
  - name: folder
    type: directory
    default: /srv/oracle
    title: {en: "Directory for the data, control and log files", ko: "데이터, 컨트롤, 로그 파일이 있는 디렉터리"}
  - name: port
    type: port
    default: "1521"
    title: {en: Port, ko: 포트}
  - name: monitor-user
    default: "C##OCFMON"
    title: {en: "Database account that the agent creates for its checks", ko: "에이전트가 점검용으로 만드는 데이터베이스 계정"}
    help:
      en: "The name must begin with C## in a container database, and must not in any other. The account can only log in and read v$instance."
      ko: "컨테이너 데이터베이스에서는 이름이 C##으로 시작해야 하고, 그 밖에서는 그러면 안 됩니다. 이 계정은 로그인과 v$instance 조회만 할 수 있습니다."
  - name: secret-file
    type: path
    default: /etc/hasys/oracle.secret
    advanced: true
    title: {en: "File on every server with that account's password", ko: "모든 노드에 있는, 그 계정의 비밀번호 파일"}
  - name: data
    type: choice
    of: [volume, disk, directory]
    default: volume
    title: {en: Storage type, ko: 스토리지 유형}
    help:
      en: |
        volume: DRBD replicates a local disk between the servers (create it with 'hasys data volume create').
        disk: all servers share one disk (SAN).
        directory: hasys replicates the files. Only this type reaches a DR site. It is slower, and the vendor may not support its file system (FUSE).
      ko: |
        volume: DRBD가 노드 간에 로컬 디스크를 복제합니다('hasys data volume create'로 만듭니다).
        disk: 모든 노드가 디스크 하나를 공유합니다(SAN).
        directory: hasys가 파일을 복제합니다. DR 사이트에는 이 유형만 복제됩니다. 더 느리고, 제조사가 이 파일 시스템(FUSE)을 지원하지 않을 수 있습니다.
needs:
  - test: [test, -d, <home>]
    else: the installation directory does not exist
  - test: [pgrep, --version]
    else: "pgrep is missing: install procps"
  - test: [sh, -c, 'cd /usr/lib/ocf/resource.d/heartbeat && test -x oracle && test -x oralsnr']
    else: the OCF agents oracle and oralsnr are missing
    install: [resource-agents]
  - test: [sh, -c, 'cd "$0/bin" && test -x sqlplus && test -x lsnrctl && test -x tnsping', <home>]
    else: "<home>/bin lacks sqlplus, lsnrctl or tnsping"
  # TNS-03505 means that the name is unknown. Other errors are expected while the listener is stopped.
  - test: [sh, -c, '! ORACLE_HOME=$1 TNS_ADMIN=$1/network/admin runuser -u "$0" -- timeout 10 "$1/bin/tnsping" "$2" | grep TNS-03505', <user>, <home>, <sid>]
    else: "the agent oralsnr checks the listener with 'tnsping <sid>'; add <sid> with the virtual IP to <home>/network/admin/tnsnames.ora"
  - test: [sh, -c, 'grep -q "^monpassword=." "$0" && find -L "$0" -user root ! -perm /077 | grep -q .', <secret-file>]
    else: "the agent oracle creates the database account <monitor-user> for its checks; choose a password, and write monpassword=PASSWORD into <secret-file> on every server, with owner root and mode 600"
  - test: [sh, -c, <file:check_account.sh>, check, <user>, <home>, <sid>, <monitor-user>]
    else: "the database would reject the account name <monitor-user>; add --set monitor-user=C##OCFMON for a container database, or --set monitor-user=OCFMON for any other"
prepare:
  - run: [sh, -c, '! pgrep -f "^(ora|xe|db)_pmon_$0 *\$" || { echo "shut the database down first"; exit 1; }', <sid>]
