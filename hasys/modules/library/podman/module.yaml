name: podman
version: "2"
proven: true
title: {en: "Podman container with its volumes", ko: "Podman 컨테이너와 볼륨"}
include: [storage, cloud]
parameters:
  - name: container
    title: {en: "Container name; create the container on every server (podman create --cgroups=disabled --name NAME ...)", ko: "컨테이너 이름, 모든 노드에서 만들어 두십시오 (podman create --cgroups=disabled --name NAME ...)"}
  - name: address
    type: address
    title: {en: "Virtual IP (an unused address), for example 192.0.2.120/24", ko: "대표 IP(사용하지 않는 주소), 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    title: {en: Directory for the container's volumes, ko: 볼륨이 있는 디렉터리}
needs:
  - test: [sh, -c, command -v podman]
    install: [podman]
  - test: [podman, container, inspect, <container>]
    else: "there is no container of that name: podman create --cgroups=disabled --name NAME ..."
  - test: [sh, -c, 'test "$(podman container inspect -f "{{.HostConfig.Cgroups}}" "$0")" = disabled', <container>]
    else: "fencing cannot find a container that has its own cgroup: create it again with --cgroups=disabled"
  - test: [sh, -c, 'policy=$(podman container inspect -f "{{.HostConfig.RestartPolicy.Name}}" "$0") && test "${policy:-no}" = no', <container>]
    else: "Podman would restart the container after a reboot: create it again with --restart=no"
prepare:
  - run: [podman, stop, <container>]
    undo-if: [sh, -c, 'test "$(podman container inspect -f "{{.State.Running}}" "$0")" = true', <container>]
    undo: [podman, start, <container>]
