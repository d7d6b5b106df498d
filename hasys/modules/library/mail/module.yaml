name: mail
version: "1"
title: {en: "A mail server (Postfix with Dovecot)", ko: "메일 서버 (Postfix와 Dovecot)"}
proven: true
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/vmail
    title: {en: "The folder with all mailboxes (mail_location of Dovecot)", ko: "모든 메일함이 있는 폴더 (Dovecot의 mail_location)"}
  - name: postfix
    type: unit
    default: postfix.service
    find: [sh, -c, "systemctl cat postfix.service | grep -q ExecStart=/bin/true && echo postfix@-.service"]
    title: {en: "The service of Postfix that runs its master (Debian 12: postfix@-.service)", ko: "Postfix master를 실행하는 서비스 (Debian 12: postfix@-.service)"}
  - name: queue
    type: directory
    default: /var/spool/postfix
    find: [postconf, -h, queue_directory]
    title: {en: "The folder with mail that waits for delivery (queue_directory of Postfix)", ko: "배달을 기다리는 메일이 있는 폴더 (Postfix의 queue_directory)"}
needs:
  - test: [systemctl, cat, postfix.service, dovecot.service]
    else: "apt install postfix dovecot-imapd dovecot-lmtpd"
prepare:
  - run: [systemctl, disable, --now, postfix.service, dovecot.service]
  - run:                       # Otherwise systemd starts Postfix at boot on all servers, even if it is disabled.
      - sh
      - -c
      - mkdir -p /etc/systemd/system-generators && ln -sf /dev/null /etc/systemd/system-generators/postfix-instance-generator && systemctl daemon-reload
    when: {postfix: postfix@-.service}
notes:
  en: "Users and settings (/etc/postfix, /etc/dovecot) are each server's own: make them the same. On a disk or a volume, put the queue there too: queue_directory in main.cf."
  ko: "사용자와 설정(/etc/postfix, /etc/dovecot)은 서버마다 따로 있으므로 똑같이 만드십시오. 디스크나 볼륨을 쓰면 큐도 그곳에 두십시오(main.cf의 queue_directory)."
