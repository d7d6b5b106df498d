---
# The upgrade playbook also uses these tasks. In check mode the file may not have been copied yet, and then only the
# copy task reports a change.
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ hasys_package }}"
    dest: "/var/cache/{{ hasys_package | basename }}"
    mode: "0644"
  register: hasys_copied
  when: hasys_package is search('\.(deb|rpm)$')

- name: Install it with apt
  ansible.builtin.apt:
    deb: "/var/cache/{{ hasys_package | basename }}"
    lock_timeout: 600
  when:
    - hasys_package is search('\.deb$')
    - not (ansible_check_mode and hasys_copied is changed)

- name: Install it with dnf
  ansible.builtin.dnf:
    name: "/var/cache/{{ hasys_package | basename }}"
    disable_gpg_check: true # The file comes from the control node.
  when:
    - hasys_package is search('\.rpm$')
    - not (ansible_check_mode and hasys_copied is changed)

- name: Install it from a repository
  ansible.builtin.package:
    name: "{{ hasys_package }}"
    state: "{{ hasys_package_state | default('present') }}"
  when: hasys_package is not search('\.(deb|rpm)$')
