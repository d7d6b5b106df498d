name: address-check
version: "1"
title: {en: Check at the virtual IP, ko: 대표 IP에서 검사}
parameters:
  - name: check-address
    type: flag
    default: "yes"
    advanced: true
    title: {en: "Check that the service responds at the virtual IP", ko: "서비스가 대표 IP에서 응답하는지 검사"}
