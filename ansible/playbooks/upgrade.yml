---
# ansible-playbook -i inventory.yaml hasys.cluster.upgrade -e hasys_package="$(realpath hasys_*.deb)"
- name: Upgrade hasys one node at a time
  hosts: "{{ hasys_group | default('hasys') }}"
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Wait until the cluster can tolerate the loss of this host
      hasys.cluster.status_info:
        wait: true
        timeout: "{{ hasys_patience | default(300) }}"
        context: "/etc/hasys/{{ hasys_cluster }}/client"

    - name: Install the package, which restarts the hasys processes
      ansible.builtin.include_role:
        name: hasys.cluster.member
        tasks_from: package
      vars:
        hasys_package_state: latest
      when: hasys_package | default('') | length > 0

    - name: Run the installed version
      hasys.cluster.renew:

    - name: Wait until the cluster is healthy again
      hasys.cluster.status_info:
        wait: true
        timeout: "{{ hasys_patience | default(300) }}"
        context: "/etc/hasys/{{ hasys_cluster }}/client"
