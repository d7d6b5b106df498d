title: nginx
packages: [nginx, curl]
set: {unit: nginx.service, settings: /etc/nginx/sites-available/default}
server: |
  install -d -o www-data /var/www/html/files
  cat >/etc/nginx/sites-available/default <<end
  server {
    listen 80 default_server;
    root /var/www/html;
    location /files/ { dav_methods PUT; autoindex on; autoindex_format json; }
  }
  end
  systemctl enable --now nginx
write: curl -sf -m 2 -o /dev/null -X PUT --data-binary $n http://<address>/files/$n
read: curl -sf http://<address>/files/ | grep -o '"name":"[0-9]*"' | tr -dc '0-9\n'
kill: "nginx: master"
---
title: Apache
packages: [apache2, curl]
set: {unit: apache2.service, config-folder: /etc/apache2}
server: |
  install -d -o www-data /var/www/html/files
  cat >/etc/apache2/conf-available/files.conf <<end
  <Directory /var/www/html/files>
    Dav On
  </Directory>
  end
  a2enmod -q dav_fs
  a2enconf -q files
  systemctl enable --now apache2
write: curl -sf -m 2 -o /dev/null -X PUT --data-binary $n http://<address>/files/$n
read: curl -sf http://<address>/files/ | grep -o 'href="[0-9]*"' | tr -dc '0-9\n'
kill: apache2
