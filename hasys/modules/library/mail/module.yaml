name: mail
version: "3"
title: {en: "A mail server (Postfix with Dovecot)", ko: "메일 서버 (Postfix와 Dovecot)"}
proven: true
include: [storage, config, cloud, address-check]
parameters:
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/vmail
    title: {en: "Mailbox directory (mail_location in Dovecot)", ko: "모든 메일함이 있는 디렉터리 (Dovecot의 mail_location)"}
  - name: postfix
    type: unit
    default: postfix.service
    find: [sh, -c, "systemctl cat postfix.service | grep -q ExecStart=/bin/true && echo postfix@-.service"]
    title: {en: "Service that runs the Postfix master process (Debian 12: postfix@-.service)", ko: "Postfix master를 실행하는 서비스 (Debian 12: postfix@-.service)"}
  - name: queue
    type: directory
    default: /var/spool/postfix
    find: [postconf, -h, queue_directory]
    title: {en: "Mail queue directory (queue_directory in Postfix)", ko: "메일 큐 디렉터리 (Postfix의 queue_directory)"}
  - name: config-folder
    type: directory
    when: {data: directory}
    advanced: true
    default: /etc/postfix
    title: {en: Configuration directory of Postfix, ko: Postfix의 설정 디렉터리}
  - name: dovecot-config-folder
    type: directory
    when: {config: replicated}
    advanced: true
    default: /etc/dovecot
    title: {en: Configuration directory of Dovecot, ko: Dovecot의 설정 디렉터리}
needs:
  - test: [systemctl, cat, postfix.service, dovecot.service]
    install: [postfix, dovecot-imapd, dovecot-lmtpd]
listens:
  - port: 25
    addresses: [sh, -c, 'postconf -hx inet_interfaces | tr -s ", " "\n" | sed "s/^loopback-only$/localhost/; s/^all$/*/"; echo "$(postconf -h config_directory)/main.cf"']
    setting: inet_interfaces = all
  - port: 143
    addresses: [sh, -c, 'doveconf -h listen | tr -s ", " "\n"; grep -rlE "^listen *=" /etc/dovecot; true']
    setting: "listen = *, ::"
prepare:
  - run: [systemctl, disable, --now, postfix.service, dovecot.service]
  - run:                       # Otherwise systemd starts Postfix at boot on all servers, even if it is disabled.
      - sh
      - -c
      - mkdir -p /etc/systemd/system-generators && ln -sf /dev/null /etc/systemd/system-generators/postfix-instance-generator && systemctl daemon-reload
    undo: [sh, -c, rm -f /etc/systemd/system-generators/postfix-instance-generator && systemctl daemon-reload]
    when: {postfix: postfix@-.service}
notes:
  en: "System users are not replicated; keep them identical on all servers. With a shared disk or a volume, put the queue on it too (queue_directory in main.cf)."
  ko: "시스템 사용자는 복제되지 않으므로 모든 노드에서 동일하게 유지하십시오. 디스크나 볼륨을 쓰면 큐도 그곳에 두십시오(main.cf의 queue_directory)."
