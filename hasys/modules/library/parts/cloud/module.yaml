# In a cloud, an address belongs to a network interface. A server cannot claim it without calling the cloud's API.
name: cloud
version: "2"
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
    default: auto
    title: {en: "Cloud network interface of each server (n1=...,n2=...)", ko: "각 노드의 클라우드 네트워크 인터페이스 (n1=...,n2=...)"}
    help:
      en: |
        aws: auto. The address moves between the primary interfaces, which must be in one subnet.
        google: zone/instance: n1=europe-west1-b/shop-1,n2=europe-west1-c/shop-2; auto searches the whole project.
        azure: resource group/network interface: n1=shop/nic-1,n2=shop/nic-2
      ko: |
        aws: auto. 주소는 기본 인터페이스 사이에서 이동하며, 인터페이스는 같은 서브넷에 있어야 합니다.
        google: 영역/인스턴스: n1=europe-west1-b/shop-1,n2=europe-west1-c/shop-2. auto는 프로젝트 전체를 검색합니다.
        azure: 리소스 그룹/네트워크 인터페이스: n1=shop/nic-1,n2=shop/nic-2
needs:
  - test: [test, -x, /usr/lib/ocf/resource.d/heartbeat/awsvip]
    else: "the OCF agent awsvip is missing (Red Hat has it in resource-agents-cloud)"
    install: [resource-agents]
    when: {cloud: aws}
  - test: [sh, -c, command -v curl]
    install: [curl]
    when: {cloud: aws}
  - test: [sh, -c, command -v aws]
    else: "install the AWS CLI and authorize root to modify the interfaces: use an instance role or run aws configure"
    when: {cloud: aws}
  - test: [aws, configure, get, region, --profile, default]
    else: "the agent awsvip needs root's default profile, even with an instance role: aws configure set region REGION"
    when: {cloud: aws}
  - test: [sh, -c, <file:aws_interface.sh>, check, <cloud-servers>]
    else: "the EC2 metadata service does not respond, or cloud-servers does not name this server's primary interface, which is the only one that the agent awsvip uses; if that interface is in the subnet of the address, add --set cloud-servers=auto"
    when: {cloud: aws}
  - test: [test, -x, /usr/lib/ocf/resource.d/heartbeat/gcp-vpc-move-vip]
    else: "the OCF agent gcp-vpc-move-vip is missing (Red Hat has it in resource-agents-cloud)"
    install: [resource-agents]
    when: {cloud: google}
  - test: [env, OCF_ROOT=/usr/lib/ocf, OCF_RESKEY_alias_ip=<address>, /usr/lib/ocf/resource.d/heartbeat/gcp-vpc-move-vip, validate-all]
    else: "the agent gcp-vpc-move-vip needs a service account that may modify the instances, and Google's API client"
    install: [python3-googleapi]
    when: {cloud: google}
  - test: [test, <cloud-servers>, "!=", auto]
    else: "name the interface of each server: --set cloud-servers=n1=RESOURCE-GROUP/INTERFACE,n2=..."
    when: {cloud: azure}
  - test: [sh, -c, command -v az]
    else: "install the Azure CLI and authorize root to modify the interfaces: az login --identity"
    when: {cloud: azure}
