name: kvm
version: "7"
proven: true
title: {en: A virtual machine (KVM with libvirt), ko: 가상 머신 (KVM과 libvirt)}
about:
  en: "For applications that are not cluster-aware, including Windows applications. The virtual machine fails over with its disk and keeps its IP address. A switchover migrates it without a reboot."
  ko: "Windows 애플리케이션을 포함하여 클러스터를 지원하지 않는 애플리케이션용입니다. 가상 머신이 디스크와 함께 절체되며 IP 주소는 유지됩니다. 수동 절체 시에는 재부팅 없이 마이그레이션됩니다."
include: [storage]
parameters:
  - name: domain
    title: {en: "Domain name in libvirt (virsh list --all)", ko: "libvirt 도메인 이름 (virsh list --all)"}
  - name: address
    type: address
    optional: true
    title: {en: "Virtual IP of the host that runs the guest, such as 192.0.2.120/24. A guest on a bridge needs none", ko: "가상 머신을 실행하는 호스트의 대표 IP, 예: 192.0.2.120/24. 브리지에 연결된 가상 머신에는 필요 없습니다"}
  - name: folder
    type: directory
    default: /srv/machines
    title: {en: "Directory for the disk image; the domain definition is also saved there as NAME.xml", ko: "디스크 이미지가 있는 디렉터리. 정의 파일 NAME.xml도 이곳에 저장됩니다"}
  - name: tpm-folder
    type: directory
    optional: true
    advanced: true
    find: [sh, -c, 'virsh dumpxml --inactive "$0" | grep -q "<backend type=.emulator" && echo "/var/lib/libvirt/swtpm/$(virsh domuuid "$0")"', <domain>]
    title: {en: "Directory of the emulated TPM's state, /var/lib/libvirt/swtpm/UUID", ko: "에뮬레이션된 TPM의 상태 디렉터리, /var/lib/libvirt/swtpm/UUID"}
  - name: move
    type: choice
    of: [live, save, restart]
    default: live
    advanced: true
    title: {en: "Method of a planned move: live migration, save and restore the memory, or restart the guest", ko: "수동 절체 방식: 라이브 마이그레이션(live), 메모리 저장 후 복원(save), 가상 머신 재시작(restart)"}
  - name: agent
    type: choice
    of: ["yes", "no"]
    default: "no"
    advanced: true
    title: {en: "Use the QEMU guest agent, and restart the guest if the agent stops answering", ko: "QEMU 게스트 에이전트를 사용하고, 에이전트가 응답하지 않으면 가상 머신을 재시작"}
  - name: port
    type: port
    optional: true
    advanced: true
    title: {en: "TCP port in the guest whose failure raises an alert", ko: "응답하지 않으면 알림을 보낼 가상 머신의 TCP 포트"}
  - name: guest-address
    when: {port: "*"}
    advanced: true
    title: {en: "The guest's own IP address, at which the port is checked", ko: "포트를 확인할 가상 머신 자체의 IP 주소"}
needs:
  - test: [sh, -c, 'echo "$0" | grep -qE "^[[:alnum:]]+([.-][[:alnum:]]+)*$" && test ${#0} -le 50', <domain>]
    else: "libvirt omits characters other than letters, digits, '-' and '.' from the cgroup name, so fencing would not find the guest; rename it with virsh domrename"
  - test: [virsh, version]
    install: [libvirt-daemon-system, qemu-system-x86]
  - test: [sh, -c, '<file:host-state.sh> moves_with_guest nvram "$@"', needs, <domain>, <folder>]
    else: "a failover would lose the guest's UEFI variables; shut it down, copy the file in its nvram element to the directory of its disk, and change that path with virsh edit; see 'hasys help vms-and-containers'"
  - test: [sh, -c, '<file:host-state.sh> moves_with_guest tpm "$@"', needs, <domain>, <folder>, <tpm-folder>]
    else: "a failover would lose the keys in the guest's TPM; use an emulated TPM, and add --set tpm-folder=/var/lib/libvirt/swtpm/UUID with the UUID from virsh domuuid; see 'hasys help vms-and-containers'"
  - test: [test, -d, <tpm-folder>]     # An upgrade runs no preparation steps, so the module cannot create it.
    else: "the directory for the TPM's state is missing; run 'install -d -m 711 /var/lib/libvirt/swtpm/UUID' with the UUID that virsh domuuid prints on the guest's node"
    when: {tpm-folder: "*"}
prepare:
  - run: [sh, -c, 'virsh autostart --disable "$0" || true', <domain>]
    undo-if: [sh, -c, 'virsh list --all --autostart --name | grep -qxF -- "$0"', <domain>]
    undo: [virsh, autostart, <domain>]
  - run:
      - sh
      - -c
      - >-
        virsh shutdown "$0" || exit 0;
        for n in $(seq 240); do virsh list --name | grep -qx "$0" || exit 0; sleep 1;
        [ $((n % 15)) != 0 ] || virsh shutdown "$0"; done; virsh destroy "$0"
      - <domain>
    undo-if: [sh, -c, 'virsh list --name | grep -qxF -- "$0"', <domain>]
    undo: [sh, -c, 'virsh list --name | grep -qxF -- "$0" || virsh start "$0"', <domain>]
