---
- name: Get the hasys version and the members on this host
  hasys.cluster.member_info:
  register: hasys_here

- name: Install hasys
  ansible.builtin.include_tasks: package.yml
  when:
    - hasys_here.version | length == 0
    - hasys_package | length > 0

- name: Get the members on the first host
  hasys.cluster.member_info:
  delegate_to: "{{ hasys_first }}"
  run_once: true
  register: hasys_begun

# A reinstalled first host would otherwise create a second cluster with the same addresses.
- name: Check whether the cluster exists on another host
  hasys.cluster.member_info:
  delegate_to: "{{ item }}"
  loop: "{{ groups[hasys_group] | reject('equalto', hasys_first) }}"
  run_once: true
  register: hasys_others
  when: hasys_begun.members | selectattr('cluster', 'equalto', hasys_cluster) | length == 0

- name: Refuse to create a second cluster with the same name
  ansible.builtin.fail:
    msg: >-
      {{ item.item }} is a member of {{ hasys_cluster }}, but the first host, {{ hasys_first }}, is not;
      set hasys_first to the member that has the CA key, or restore the backup of the CA on {{ hasys_first }}
  loop: "{{ hasys_others.results | selectattr('members', 'defined') }}"
  loop_control:
    label: "{{ item.item }}"
  run_once: true
  when: item.members | selectattr('cluster', 'equalto', hasys_cluster) | length > 0

- name: Create the cluster and add its members
  hasys.cluster.cluster:
    name: "{{ hasys_cluster }}"
    members: "{{ groups[hasys_group] | map('extract', hostvars) | hasys.cluster.members }}"
    profile: "{{ hasys_profile }}"
    policy: "{{ hasys_policy | default(omit) }}"
    router: "{{ hasys_router | default(omit) }}"
    arbiter: "{{ hasys_arbiter | default(omit) }}"
    arbiter_credentials: "{{ hasys_arbiter_credentials | default(omit) }}"
    arbiter_ca: "{{ hasys_arbiter_ca | default(omit) }}"
    accept_loss: "{{ hasys_accept_loss | default(omit) }}"
  delegate_to: "{{ hasys_first }}"
  run_once: true

# The result is secret, but the reason for a failure is not. The next task reports that reason.
- name: Issue a join token for this host
  hasys.cluster.invite:
    name: "{{ ([hostvars[inventory_hostname]] | hasys.cluster.members | first).name }}"
    context: "/etc/hasys/{{ hasys_cluster }}/client"
  delegate_to: "{{ hasys_first }}"
  throttle: 1
  no_log: true
  failed_when: false
  changed_when: false
  register: hasys_invited
  when:
    - inventory_hostname != hasys_first
    - hasys_here.members | selectattr('cluster', 'equalto', hasys_cluster) | length == 0

- name: Report why no join token was issued
  ansible.builtin.fail:
    msg: "{{ hasys_invited.msg | default('no join token was issued') }}"
  when: hasys_invited is not skipped and hasys_invited.token is not defined

- name: Join the cluster and start the member
  hasys.cluster.join:
    cluster: "{{ hasys_cluster }}"
    token: "{{ hasys_invited.token | default(omit) }}"
    accept_loss: "{{ hasys_accept_loss | default(omit) }}"
