# The questions and prerequisites of this module. 'hasys docs reference/modules' explains each field.
name: mirror
version: "2"
proven: true
title: {en: Any service of systemd with its data, ko: systemd 서비스와 그 데이터}
include: [storage, cloud]
parameters:
  - name: unit
    type: unit
    title: {en: "The service, like myapp.service", ko: "서비스 이름, 예: myapp.service"}
  - name: folder
    type: directory
    title: {en: The folder with its data, ko: 데이터 폴더}
  - name: address
    type: address
    title: {en: "A free address at which clients find it, like 192.0.2.120/24", ko: "클라이언트가 쓸 빈 주소, 예: 192.0.2.120/24"}
needs:
  - test: [systemctl, cat, <unit>]
    else: there is no service of that name, install it on every server
prepare:
  - run: [systemctl, disable, --now, <unit>]      # From now on, hasys starts the service.
