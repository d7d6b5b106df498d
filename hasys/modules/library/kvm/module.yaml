name: kvm
version: "3"
proven: true
title: {en: A virtual machine (KVM with libvirt), ko: 가상 머신 (KVM과 libvirt)}
about:
  en: "For programs that know nothing of clusters, also on Windows: the whole machine moves with its disk. Its own address stays."
  ko: "클러스터를 모르는 프로그램용이며 윈도우도 됩니다. 가상 머신 전체가 디스크와 함께 옮겨 가고 주소도 그대로입니다."
include: [storage]
parameters:
  - name: domain
    title: {en: "Its name in libvirt (virsh list --all)", ko: "libvirt의 이름 (virsh list --all)"}
  - name: address
    type: address
    title: {en: "A free address for whoever asks where it runs, like 192.0.2.120/24", ko: "실행 중인 서버를 찾을 때 쓸 빈 주소, 예: 192.0.2.120/24"}
  - name: folder
    type: directory
    default: /srv/machines
    title: {en: "The folder with its disk image; its definition comes there, too, as NAME.xml", ko: "디스크 이미지가 있는 폴더. 정의 파일 NAME.xml도 이곳에 저장됩니다"}
needs:
  - test: [sh, -c, 'echo "$0" | grep -qE "^[[:alnum:]]+([.-][[:alnum:]]+)*$" && test ${#0} -le 50', <domain>]
    else: "libvirt leaves other characters than letters, digits, '-' and '.' out of the name of its control group, and a fence would not find it: virsh domrename"
  - test: [virsh, version]
    else: "apt install libvirt-daemon-system qemu-system-x86"
prepare:
  - run:
      - sh
      - -c
      - >-
        virsh autostart --disable "$0"; virsh shutdown "$0" || exit 0;
        for n in $(seq 240); do virsh list --name | grep -qx "$0" || exit 0; sleep 1; done; virsh destroy "$0"
      - <domain>
