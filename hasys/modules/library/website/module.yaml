name: website
version: "3"
title: {en: "A web server with its files (nginx or Apache)", ko: "웹 서버와 그 파일 (nginx 또는 Apache)"}
proven: true
include: [storage, config, cloud, address-check]
parameters:
  - name: unit
    type: unit
    find: [sh, -c, "for u in nginx apache2 httpd; do systemctl cat $u.service >/dev/null 2>&1 && echo $u.service && exit; done; exit 1"]
    title: {en: Service name, ko: 서비스 이름}
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /var/www
    find:                      # The usual directories of Debian and Red Hat, of SUSE, and of Red Hat's nginx.
      - sh
      - -c
      - |
        case $0 in nginx*) roots=$(nginx -T 2>/dev/null | grep -E '^[^#]*\broot[[:space:]]') ;; esac
        for d in /var/www /srv/www /usr/share/nginx/html; do
          [ ! -d $d ] || case ${roots-$d} in *$d*) echo $d ;; esac
        done
      - <unit>
    title: {en: Web content directory, ko: 웹 콘텐츠 디렉터리}
  - name: settings
    type: path
    optional: true
    title: {en: "Configuration file to synchronize across all servers, for example /etc/nginx/sites-available/default", ko: "모든 노드에 동기화할 설정 파일, 예: /etc/nginx/sites-available/default"}
  - name: port
    type: port
    default: "80"
    find: [sh, -c, 'ss -Hltnp | grep "pid=$(systemctl show -p MainPID --value "$0")," | awk "{print \$4}" | sed "s/.*://" | sort -n', <unit>]
    title: {en: Port for the health check, ko: 상태 검사 포트}
  - name: config-folder
    type: directory
    when: {data: directory}
    advanced: true
    default: /etc/nginx
    find: [sh, -c, 'echo "/etc/${0%.service}"', <unit>]
    title: {en: Configuration directory, ko: 설정 디렉터리}
needs:
  - test: [systemctl, cat, <unit>]
    install: [nginx]
  - test: [systemctl, cat, <unit>]     # The same command, so this advice replaces the previous one.
    install: [apache2]
    when: {unit: "apache2.service,httpd.service"}
listens:
  - {port: <port>, setting: listen <port>}
prepare:
  - run: [systemctl, disable, --now, <unit>]
