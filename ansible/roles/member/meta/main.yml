---
galaxy_info:
  author: The hasys developers
  description: Install hasys on a host and make the host a member of the cluster
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
    - name: EL
      versions: ["9"]
dependencies: []
