# In a cloud, an address belongs to a network interface. A server cannot claim it without calling the cloud's API.
name: cloud
version: "1"
title: {en: Cloud network, ko: 클라우드 네트워크}
parameters:
  - name: cloud
    type: choice
    of: [aws, google, azure]
    optional: true
    # The value comes from the machine's firmware, without any network request.
    find:
      - sh
      - -c
      - >-
        cd /sys/class/dmi/id && case "$(cat sys_vendor product_name chassis_asset_tag)" in
        *"Amazon EC2"*) echo aws ;; *"Google Compute Engine"*) echo google ;;
        *7783-7084-3265-9085-8269-3286-77*) echo azure ;; *) exit 1 ;; esac
    title: {en: "Cloud provider that hosts the servers and the virtual IP", ko: "노드와 대표 IP가 있는 클라우드 공급자"}
  - name: cloud-servers
    when: {cloud: "aws,google,azure"}
    title: {en: "Cloud network interface of each server (n1=...,n2=...)", ko: "각 노드의 클라우드 네트워크 인터페이스 (n1=...,n2=...)"}
    help:
      en: |
        aws: the network interface: n1=eni-0a1b2c,n2=eni-0d3e4f; both in one subnet.
        google: zone/instance: n1=europe-west1-b/shop-1,n2=europe-west1-c/shop-2
        azure: resource group/network interface: n1=shop/nic-1,n2=shop/nic-2
      ko: |
        aws: 네트워크 인터페이스: n1=eni-0a1b2c,n2=eni-0d3e4f. 둘 다 같은 서브넷에 있어야 합니다.
        google: 영역/인스턴스: n1=europe-west1-b/shop-1,n2=europe-west1-c/shop-2
        azure: 리소스 그룹/네트워크 인터페이스: n1=shop/nic-1,n2=shop/nic-2
needs:
  - test: [sh, -c, command -v aws]
    else: "install the AWS CLI and authorize root to modify the interfaces: use an instance role or run aws configure"
    when: {cloud: aws}
  - test: [sh, -c, command -v gcloud]
    else: "install gcloud and authorize root to modify the instances: use a service account or run gcloud auth login"
    when: {cloud: google}
  - test: [sh, -c, command -v az]
    else: "install the Azure CLI and authorize root to modify the interfaces: az login --identity"
    when: {cloud: azure}
