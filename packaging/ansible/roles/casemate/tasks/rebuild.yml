- name: Check the machine's name
  ansible.builtin.assert:
    that: casemate_machine in groups.casemate
    fail_msg: "Pass -e casemate_machine=NAME, with one of these: {{ groups.casemate | join(', ') }}."
    quiet: true

- name: Distrust its disk
  ansible.builtin.set_fact:
    casemate_rebuilt: "{{ casemate_machine }}"

- name: Survey the machines
  ansible.builtin.import_tasks: survey.yml

- name: Check that a peer has the installation, and the operator its CA
  ansible.builtin.assert:
    that:
      - casemate_found.credentials != ''
      - (casemate_secrets ~ '/ca.crt') is file or casemate_ca_step == 'add'
    fail_msg: A rebuild needs installed peers, and the same casemate_secrets as install.yml.
    quiet: true
  when: casemate_is_first

- name: Check that the peers can do without the machine's database
  casemate_patroni:
    state: spare
    machine: "{{ casemate_machine }}"
  when: casemate_has_patroni and casemate_is_first and casemate_machine in casemate_front_ends

- name: Discard the machine's seal if it is locked
  casemate_seal:
    state: discarded
  when: inventory_hostname == casemate_machine

- name: Discard the keys of its Tang, because an older disk revives deleted ones
  casemate_tang:
    state: discarded
  when: inventory_hostname == casemate_machine

- name: Stop the machine's front end and database
  ansible.builtin.systemd:
    name: "{{ item.key }}"
    state: stopped
  loop: "{{ {'keepalived': 'keepalived', 'casemate-cloud': 'casemate-cloud', 'patroni': 'patroni', 'etcd': 'etcd-server'} | dict2items }}"
  when: inventory_hostname == casemate_machine and item.value in casemate_found.packages

- name: Check that a peer has the primary
  casemate_patroni:
    state: succeeded
    machine: "{{ casemate_machine }}"
  when: casemate_has_patroni and casemate_is_first and casemate_machine in casemate_front_ends

- name: Delete the machine's copies of etcd's and PostgreSQL's data
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - /var/lib/etcd/casemate
    - /var/lib/postgresql/casemate
    - "{{ casemate_state }}/playbook-recovery"
    - "{{ casemate_state }}/playbook-restore"
    - "{{ casemate_state }}/playbook-rotation"
  when: inventory_hostname == casemate_machine
