name: docker
version: "2"
title: {en: "A container of Docker with its volumes", ko: "Docker 컨테이너와 볼륨"}
about:
  en: "Written from Docker's documents and not run by us. The container needs --restart=no: hasys starts it."
  ko: "Docker 문서를 보고 작성했으며 직접 실행해 보지 않았습니다. 컨테이너에는 --restart=no가 필요합니다. hasys가 시작합니다."
include: [storage, cloud]
parameters:
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: container
    title: {en: "Name of the container, made on every server (docker create --restart=no --cgroup-parent NAME.slice --name NAME ...)", ko: "컨테이너 이름, 모든 서버에서 만들어 두십시오 (docker create --restart=no --cgroup-parent NAME.slice --name NAME ...)"}
  - name: folder
    type: directory
    title: {en: The folder with its volumes, ko: 볼륨이 있는 폴더}
needs:
  - test: [sh, -c, 'case "$0" in *-*) exit 1 ;; esac', <container>]
    else: "take a name without '-': systemd makes folders of it, and a fence would not find it"
  - test: [docker, container, inspect, <container>]
    else: "there is no container of that name: docker create --restart=no --cgroup-parent NAME.slice --name NAME ..."
  - test: [sh, -c, 'test "$(docker info -f "{{.CgroupDriver}} {{.CgroupVersion}}")" = "systemd 2"']
    else: "a fence cannot find the container unless Docker uses cgroup v2 and the systemd driver: set native.cgroupdriver=systemd in daemon.json"
  - test: [sh, -c, 'test "$(docker container inspect -f "{{.HostConfig.CgroupParent}}" "$0")" = "$0.slice"', <container>]
    else: "a fence cannot find the container outside its own slice: create it again with --cgroup-parent NAME.slice"
  - test: [sh, -c, 'policy=$(docker container inspect -f "{{.HostConfig.RestartPolicy.Name}}" "$0") && test "${policy:-no}" = no', <container>]
    else: "Docker would restart the container after a fence or a boot: docker update --restart=no NAME"
prepare:
  - run: [docker, stop, <container>]
