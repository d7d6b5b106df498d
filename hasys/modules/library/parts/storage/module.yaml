name: storage
version: "1"
title: {en: Storage, ko: 스토리지}
parameters:
  - name: data
    type: choice
    of: [directory, volume, disk]
    default: directory
    find: [sh, -c, 'case "$(findmnt -nvo SOURCE -T "$0")" in /dev/drbd*) echo volume ;; /dev/mapper/mpath*) echo disk ;; *) exit 1 ;; esac', <folder>]
    title: {en: Storage type, ko: 스토리지 유형}
    help:
      en: |
        directory: hasys replicates the directory to all servers. Nothing else is needed.
        volume: DRBD replicates a local disk between the servers. This is fastest; see 'hasys help plan' for a comparison.
        disk: all servers share one disk (SAN, iSCSI).
      ko: |
        directory: hasys가 디렉터리를 모든 노드에 복제합니다. 다른 것은 필요 없습니다.
        volume: DRBD가 노드 간에 로컬 디스크를 복제합니다. 가장 빠릅니다.
        disk: 모든 노드가 디스크 하나를 공유합니다 (SAN, iSCSI).
  - name: write-mode
    type: choice
    of: [WriteThrough, WriteBack]
    default: WriteThrough
    when: {data: directory}
    advanced: true
    title: {en: "Write mode of the replicated directory", ko: "복제 디렉터리의 쓰기 모드"}
    help:
      en: |
        WriteThrough: every change waits for the other servers.
        WriteBack: only fsync waits. Small writes are much faster, but a failover can lose changes that were not synced.
      ko: |
        WriteThrough: 모든 변경이 다른 노드를 기다립니다.
        WriteBack: fsync만 기다립니다. 작은 쓰기가 훨씬 빠르지만, 절체 시 fsync하지 않은 변경은 유실될 수 있습니다.
  - name: device
    type: path
    when: {data: "volume,disk"}
    find: [sh, -c, 'findmnt -nvo SOURCE -T "$0" | grep -E "^/dev/(drbd|mapper/mpath)"', <folder>]
    title: {en: "Device path, identical on all servers (/dev/disk/by-id/..., /dev/sdb1, /dev/drbd0)", ko: "장치, 모든 노드에서 같은 경로 (/dev/disk/by-id/..., /dev/sdb1, /dev/drbd0)"}
    help:
      en: "For DRBD, use an empty disk or partition on each server. hasys creates the volume and moves the data onto it."
      ko: "DRBD: 각 노드의 빈 디스크나 파티션. hasys가 볼륨을 만들고 데이터를 옮깁니다."
  - name: resource
    when: {data: volume}
    # Use the DRBD resource of the device. A volume that hasys creates is named after its step.
    find:
      - sh
      - -c
      - |
        case $0 in /dev/drbd*) ;; *) echo "$1-data"; exit ;; esac
        for name in $(drbdadm sh-resources); do
          if [ "$(readlink -f "$(drbdadm sh-dev "$name")")" = "$(readlink -f "$0")" ]; then echo "$name"; fi
        done
      - <device>
      - <group>
    title: {en: DRBD resource name, ko: DRBD 리소스 이름}
  - name: volume-network
    type: choice
    of: [private, shared]
    default: private
    when: {data: volume}
    advanced: true
    title: {en: "Network of a new DRBD volume", ko: "새 DRBD 볼륨의 네트워크"}
    help:
      en: |
        private: DRBD is not encrypted, so it needs a network without clients and without a default route.
        shared: if there is no such network, accept that other machines could read and change the data.
      ko: |
        private: DRBD는 암호화되지 않으므로 클라이언트와 기본 경로가 없는 네트워크가 필요합니다.
        shared: 그런 네트워크가 없으면 다른 장비가 데이터를 읽고 바꿀 수 있다는 위험을 감수합니다.
needs:
  - test: [test, -c, /dev/fuse]
    else: "/dev/fuse is missing: modprobe fuse"
    when: {data: directory}
