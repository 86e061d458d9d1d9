- name: Check the inventory
  ansible.builtin.assert:
    that:
      - 3 <= groups.casemate | length <= 9
      - ansible_play_hosts_all | length == groups.casemate | length
      - not ansible_check_mode
      - casemate_name is defined
      - casemate_backup.url is defined
      - casemate_trail.url is defined
      - casemate_ca_step in ['', 'add', 'switch', 'drop']
      - casemate_credentials_from in [''] + groups.casemate
      - casemate_wal_keep_mb | string is match('[0-9]+$') and casemate_wal_keep_mb | int >= 128
    fail_msg: The group casemate needs three to nine machines, a name and both stores. --limit and --check are not supported.
    quiet: true

- name: Read the inventory
  ansible.builtin.set_fact:
    casemate_pool: "{{ groups.casemate | casemate_pool(hostvars) }}"
    casemate_addresses: "{{ groups.casemate | map('extract', hostvars) | map('casemate_address') | sort }}"
    casemate_own_address: "{{ hostvars[inventory_hostname] | casemate_address }}"

- name: Survey the machine
  casemate_survey:
    pool: "{{ casemate_pool | map(attribute='address') | list }}"
  register: casemate_found

- name: Choose the machine that runs the installation's commands
  vars:
    # The disk of a machine that is being rebuilt says nothing about the installation.
    casemate_trusted: "{{ groups.casemate | reject('eq', casemate_rebuilt) | list }}"
    casemate_machines: "{{ casemate_trusted | map('extract', hostvars, 'casemate_found') | list }}"
    casemate_named: "{{ casemate_trusted | zip(casemate_machines) | list }}"
  ansible.builtin.set_fact:
    casemate_all: "{{ casemate_machines }}"
    casemate_first: >-
      {{ casemate_credentials_from or (casemate_named | selectattr('1.is_rotating') | list + casemate_named | selectattr('1.is_restoring') | list
         + casemate_named | selectattr('1.is_recovering') | list + casemate_named | selectattr('1.credentials') | list + casemate_named)[0][0] }}

- name: Check that the front ends will have different names
  ansible.builtin.assert:
    that: casemate_all | map(attribute='host_name') | unique | length == casemate_all | length
    fail_msg: Give each machine a host name of its own.
    quiet: true
  when: casemate_is_first

- name: Refuse to drop a host that still runs
  ansible.builtin.assert:
    that: casemate_found.abandoned == []
    fail_msg: "Not in the inventory, but still running: {{ casemate_found.abandoned | join(', ') }}. Drain these hosts and switch them off first."
    quiet: true

- name: Refuse to choose between different credentials
  ansible.builtin.assert:
    that:
      - casemate_found.credentials != ''
      - casemate_found.is_rotating or casemate_credentials_from != '' or casemate_all | map(attribute='credentials') | select | unique | length == 1
    fail_msg: The machines have different credentials. Name the one with the newest in casemate_credentials_from.
    quiet: true
  when: casemate_is_first and casemate_all | map(attribute='credentials') is any
