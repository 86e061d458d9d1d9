# Any module's result can carry facts, which would override the inventory: for example, with the path of a file that the machine then gets.
# A playbook cannot change this setting. No task before this one may run on a machine.
- name: Refuse to let the machines set variables
  ansible.builtin.assert:
    that: not lookup('ansible.builtin.config', 'INJECT_FACTS_AS_VARS', on_missing='skip')
    fail_msg: >-
      Ansible lets each machine override the inventory, so root on one of them could read your files.
      Put `inject_facts_as_vars = false` under [defaults] in ansible.cfg, or set ANSIBLE_INJECT_FACT_VARS=false.
    quiet: true

# A second survey in one run would take the facts of the first for the inventory's variables.
- name: Check the variables
  ansible.builtin.import_tasks: faults.yml
  vars:
    casemate_new_faults: >-
      {{ hostvars[inventory_hostname] | casemate_variable_faults + hostvars[inventory_hostname] | casemate_omission_faults }}
  when: casemate_found is not defined

- name: Check the inventory
  ansible.builtin.assert:
    that:
      - 3 <= casemate_front_end_names | length <= 9
      - ansible_play_hosts_all | length == groups.casemate | reject('eq', casemate_revoked) | list | length
      - not ansible_check_mode
      - casemate_name is defined
      - casemate_backup.url is defined
      - casemate_trail.url is defined
      - casemate_ca_step in ['', 'add', 'switch', 'drop']
      - casemate_credentials_from in [''] + casemate_front_end_names
      - casemate_wal_keep_mb | string is match('[0-9]+$') and casemate_wal_keep_mb | int >= 128
      - casemate_front_end | bool or not casemate_relay | bool
      - groups.casemate | casemate_hsm_machines(hostvars) | length >= 3
      - casemate_hsms | bool or casemate_front_end | bool and casemate_hsm_addresses | length == 0
    fail_msg: >-
      The group casemate needs three to nine machines with a front end, at least three with HSMs, a name and both stores. A relay needs a front end.
      A machine without HSMs needs a front end, and has no casemate_hsm_addresses.
      --limit and --check are not supported.
    quiet: true

- name: Read the inventory
  ansible.builtin.set_fact:
    casemate_pool: "{{ groups.casemate | casemate_pool(hostvars, casemate_appliances) }}"
    casemate_present: "{{ groups.casemate | reject('eq', casemate_revoked) | list }}"
    casemate_front_ends: "{{ casemate_front_end_names }}"
    casemate_holders: "{{ groups.casemate | casemate_hsm_machines(hostvars) }}"
    casemate_is_front_end: "{{ casemate_front_end | bool }}"
    casemate_addresses: "{{ casemate_front_end_names | map('extract', hostvars) | map('casemate_address') | sort }}"
    casemate_own_address: "{{ hostvars[inventory_hostname] | casemate_address }}"
    casemate_wanted_seal: "{{ casemate_seal }}"
    casemate_key_form: "{{ casemate_recovery_key | casemate_checked }}"

- name: Look at the machine's system and networks
  casemate_platform:
    address: "{{ casemate_own_address }}"
  register: casemate_platform

- name: Check the system and the clients' address
  ansible.builtin.import_tasks: faults.yml
  vars:
    casemate_new_faults: >-
      {{ casemate_platform | casemate_system_faults(inventory_hostname)
         + inventory_hostname | casemate_virtual_address_faults(casemate_front_ends, hostvars, casemate_pool) }}

- name: Check the way of a sealed machine's secrets
  ansible.builtin.import_tasks: check_pipelining.yml
  when: casemate_platform.has_seal

- name: Unlock the machine if it is locked
  when: casemate_unseal | bool or casemate_unseals
  block:
    - name: Look at the seal
      casemate_survey:
        pool: []
      register: casemate_before

    - name: Unlock the machine
      ansible.builtin.include_tasks: unseal.yml
      when: casemate_before.is_locked

- name: Survey the machine
  casemate_survey:
    pool: "{{ casemate_pool | map(attribute='address') | list }}"
  register: casemate_found

- name: Refuse a locked machine
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is locked: {{ casemate_found.awaited }}. Start its peers, or repair the way to port {{ casemate_tang_port }}.
      If its seal is lost, run rebuild.yml. If every seal is, put the recovery key into {{ casemate_secrets }}, and pass casemate_unseal=true.
  when: casemate_found.is_locked and inventory_hostname != casemate_rebuilt

- name: Choose the machine that runs the installation's commands, and each machine's seal
  vars:
    # The disk of a machine that is being rebuilt says nothing about the installation.
    casemate_trusted: "{{ casemate_front_ends | reject('in', [casemate_rebuilt, casemate_revoked]) | list }}"
    casemate_machines: "{{ casemate_trusted | map('extract', hostvars, 'casemate_found') | list }}"
    casemate_named: "{{ casemate_trusted | zip(casemate_machines) | list }}"
  ansible.builtin.set_fact:
    casemate_all: "{{ casemate_machines }}"
    casemate_first: >-
      {{ casemate_credentials_from or (casemate_named | selectattr('1.is_rotating') | list + casemate_named | selectattr('1.is_restoring') | list
         + casemate_named | selectattr('1.is_recovering') | list + casemate_named | selectattr('1.credentials') | list + casemate_named)[0][0] }}
    casemate_choices: "{{ casemate_present | casemate_seal_choices(hostvars) }}"
    casemate_rotates_tang: "{{ casemate_revoked != '' or casemate_present | casemate_has_lost_disk(hostvars) }}"

- name: Check that a new installation's disks will not reveal its keys
  ansible.builtin.import_tasks: faults.yml
  vars:
    casemate_new_faults: "{{ casemate_bindings | casemate_plaintext_faults(inventory_hostname, casemate_found, casemate_settings) }}"
  when: casemate_is_front_end and casemate_all | map(attribute='credentials') is not any and not casemate_restore | bool

- name: Check the way of the secrets of a machine that will be sealed
  ansible.builtin.import_tasks: check_pipelining.yml
  when: casemate_bindings != []

- name: Check that the front ends will have different names
  ansible.builtin.assert:
    that: casemate_all | map(attribute='host_name') | unique | length == casemate_all | length
    fail_msg: Give each machine a host name of its own.
    quiet: true
  when: casemate_is_first

- name: Refuse to drop a host that still runs, or a front end
  ansible.builtin.assert:
    that: casemate_found.abandoned == [] and (casemate_is_front_end or not casemate_found.credentials)
    fail_msg: >-
      {{ 'Not in the inventory, but still running: ' ~ casemate_found.abandoned | join(', ') ~ '. Drain these hosts and switch them off first.'
         if casemate_found.abandoned else inventory_hostname ~ ' has a front end, so it cannot run only HSMs. Replace it with an empty machine.' }}
    quiet: true

- name: Refuse to choose between different credentials
  ansible.builtin.assert:
    that:
      - casemate_found.credentials != ''
      - casemate_found.is_rotating or casemate_credentials_from != '' or casemate_all | map(attribute='credentials') | select | unique | length == 1
    fail_msg: The machines have different credentials. Name the one with the newest in casemate_credentials_from.
    quiet: true
  when: casemate_is_first and casemate_all | map(attribute='credentials') is any and casemate_revoked == ''

- name: Refuse to change the mode of KMS
  ansible.builtin.fail:
    msg: This installation was created without FIPS mode, and that cannot be changed. Remove casemate_fips.
  when: casemate_fips | bool and casemate_is_first and casemate_found.credentials != '' and not casemate_found.is_fips
