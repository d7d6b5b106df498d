name: storage
version: "1"
title: {en: Where the data lie, ko: 데이터가 있는 곳}
parameters:
  - name: data
    type: choice
    of: [directory, volume, disk]
    default: directory
    find: [sh, -c, 'case "$(findmnt -nvo SOURCE -T "$0")" in /dev/drbd*) echo volume ;; /dev/mapper/mpath*) echo disk ;; *) exit 1 ;; esac', <folder>]
    title: {en: How the other server gets the data, ko: 다른 서버가 데이터를 얻는 방법}
    help:
      en: |
        directory: hasys keeps the folder the same on all servers. Nothing else is needed.
        volume: DRBD keeps a disk of each server the same; fastest. 'hasys docs replication' compares them.
        disk: all servers reach the same disk (SAN, iSCSI).
      ko: |
        directory: hasys가 모든 서버의 폴더를 똑같이 유지합니다. 다른 것은 필요 없습니다.
        volume: DRBD가 각 서버의 디스크를 똑같이 유지합니다. 가장 빠릅니다.
        disk: 모든 서버가 같은 디스크에 연결됩니다 (SAN, iSCSI).
  - name: device
    type: path
    when: {data: "volume,disk"}
    find: [sh, -c, 'findmnt -nvo SOURCE -T "$0" | grep -E "^/dev/(drbd|mapper/mpath)"', <folder>]
    title: {en: "The device, the same on all servers (/dev/disk/by-id/..., /dev/sdb1, /dev/drbd0)", ko: "장치, 모든 서버에서 같은 경로 (/dev/disk/by-id/..., /dev/sdb1, /dev/drbd0)"}
    help:
      en: "With DRBD: an empty disk or partition of each server. hasys makes the volume, and moves the data onto it."
      ko: "DRBD: 각 서버의 빈 디스크나 파티션. hasys가 볼륨을 만들고 데이터를 옮깁니다."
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
    title: {en: Name of the DRBD resource, ko: DRBD 리소스 이름}
needs:
  - test: [test, -c, /dev/fuse]
    else: "/dev/fuse is missing: modprobe fuse"
    when: {data: directory}
