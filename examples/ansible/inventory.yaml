# Two servers and a witness. For a server on a second network, set hasys_addresses: [192.0.2.11, 198.51.100.11].
hasys:
  hosts:
    n1: {ansible_host: 192.0.2.11}
    n2: {ansible_host: 192.0.2.12}
    w: {ansible_host: 192.0.2.13, hasys_role: Witness}
  vars:
    ansible_user: root
    hasys_cluster: shop
    hasys_package: "{{ lookup('fileglob', inventory_dir ~ '/hasys_*.deb') }}"
