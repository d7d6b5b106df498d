"""A Compose project of an API and a file server, made of busybox. Each record is a file in a named volume."""

from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import RELEASE_DIR, Release

_BUILD_IMAGE = r"""
mkdir -p image/{bin,www/cgi-bin}; cp /bin/busybox image/bin; chroot image /bin/busybox --install -s /bin
install /dev/stdin image/www/cgi-bin/notes <<'END'
#!/bin/sh -e
[ -z "$QUERY_STRING" ] || echo $QUERY_STRING | dd of=/data/$QUERY_STRING conv=fsync 2>/dev/null
printf 'Content-Type: text/plain\r\n\r\n'; cat /data/*
END
echo $version >image/version
tar -C image -c . | docker import - notes:$version; rm -r image
"""
# Docker cannot use its usual storage driver on the overlay on which the layers are built.
_FIRST_START = f"""
version=1; {_BUILD_IMAGE}
mkdir /opt/notes; cd /opt/notes
cat >docker-compose.yml <<'END'
version: "3"
services:
  api: {{image: "notes:1", restart: always, init: true, command: httpd -f -h /www, ports: ["8080:80"],
        volumes: ["data:/data"]}}
  files: {{image: "notes:1", restart: always, init: true, command: httpd -f -h /data, ports: ["8081:80"],
          volumes: ["data:/data:ro"]}}
volumes:
  data: {{}}
END
docker-compose up -d
"""
_CLIENT = """
list() { curl -fsS -m 20 "http://$server:8080/cgi-bin/notes?$1"; }
store() { list $1; curl -fsS -m 20 http://$server:8081/$1; }
"""
_RELEASE = Release(
    f"version=2; {_BUILD_IMAGE} docker save -o notes.tar notes:2; docker rmi notes:2",
    f"cd /opt/notes && docker load -i {RELEASE_DIR}/notes.tar && sed -i s/notes:1/notes:2/ docker-compose.yml "
    f"&& docker-compose up -d && sh {RELEASE_DIR}/migrate",
    "docker exec $(docker ps -q -f label=com.docker.compose.service=api) grep -x 2 /version",
)
COMPOSE = Service(
    "notes",
    Software(["docker.io docker-compose busybox-static"]),
    _CLIENT,
    Software(["curl"]),
    _RELEASE,
    _FIRST_START,
)
