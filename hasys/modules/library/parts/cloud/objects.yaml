when: {cloud: aws}
apiVersion: hasys/v1
kind: Command
metadata: {name: <group>-cloud, group: <group>}
spec:
  after: [<group>-ip]
  # This is not an OcfResource, because the agent's monitor action fails whenever the provider's API does.
  run:
    command: [sh, -c, <file:aws_address.sh>, awsvip, <address>]
    env: {OCF_ROOT: /usr/lib/ocf, OCF_RESOURCE_INSTANCE: <group>-cloud}
    timeout: 5m
---
when: {cloud: google}
apiVersion: hasys/v1
kind: Command
metadata: {name: <group>-cloud, group: <group>}
spec:
  after: [<group>-ip]
  # This is not an OcfResource, because the agent's monitor action fails whenever the provider's API does.
  run:
    command: [sh, -c, <file:google_address.sh>, gcp-vpc-move-vip, <address>, <cloud-servers>]
    env: {OCF_ROOT: /usr/lib/ocf, OCF_RESOURCE_INSTANCE: <group>-cloud}
    timeout: 5m
---
when: {cloud: azure}
apiVersion: hasys/v1
kind: Command
metadata: {name: <group>-cloud, group: <group>}
spec:
  after: [<group>-ip]
  run: {command: [python3, -c, <file:azure_address.py>, <address>, <cloud-servers>], timeout: 5m}
