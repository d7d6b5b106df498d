# ansible-playbook -i inventory.yaml site.yaml
- name: Create the cluster
  hosts: hasys
  become: true
  gather_facts: false
  roles:
    - hasys.cluster.member

- name: Run a web server on the cluster
  hosts: hasys[0]
  become: true
  gather_facts: false
  tasks:
    - name: Wait until every member is ready
      hasys.cluster.status_info:
        wait: true

    - name: Apply the manifest
      hasys.cluster.apply:
        manifest: "{{ lookup('ansible.builtin.file', 'web.yaml') }}"
