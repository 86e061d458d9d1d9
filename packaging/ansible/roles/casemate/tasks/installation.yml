- name: Collect the recovery keys that an interrupted run has left
  ansible.builtin.include_tasks: collect_keys.yml
  when: casemate_found.has_keys

- name: Create the state directory
  ansible.builtin.file:
    path: "{{ casemate_state }}"
    state: directory
    owner: casemate-cloud
    group: casemate-cloud
    mode: "0711"
  when: not casemate_found.credentials

- name: Create the credentials
  ansible.builtin.include_tasks: with_keys.yml
  vars:
    casemate_command: installation init {{ '--fips' if casemate_fips | bool else '' }} {{ casemate_key_form | casemate_new_key_options }}
    casemate_makes_key: true
  when: casemate_is_first and not casemate_found.credentials and not casemate_restore | bool

- name: Check that a restore leaves the credentials as safe as they were
  ansible.builtin.include_tasks: check_restored_seal.yml
  when: casemate_restore | bool and not casemate_found.credentials

- name: Take the credentials from the store
  ansible.builtin.include_tasks: restore_credentials.yml
  when: casemate_is_first and not casemate_found.credentials and casemate_restore | bool

- name: Distribute the credentials
  ansible.builtin.include_tasks: credentials.yml
  when: casemate_credentials_from != '' or casemate_rebuilt != '' or casemate_all | map(attribute='credentials') is not all

- name: Start the pool's hosts
  casemate_hosts:
    state: started
    addresses: "{{ casemate_own_hosts }}"

- name: Give the hosts of a rebuilt machine the current installation CA and pool key
  casemate_hosts:
    state: reset
    addresses: "{{ casemate_own_hosts }}"
  when: inventory_hostname == casemate_rebuilt and (casemate_distributed is changed or inventory_hostname in casemate_key_plan.takers)

# In a new installation they start later, so that KMS takes none of them, unless the front ends' machines have too few hosts.
- name: Start the hosts of the machines that run only HSMs
  ansible.builtin.include_tasks: distant_host.yml
  vars:
    casemate_renews: false
  loop: "{{ casemate_distant_hosts }}"
  loop_control:
    loop_var: casemate_host
  when: casemate_is_first and (casemate_found.credentials != '' or casemate_restore | bool or casemate_holders | intersect(casemate_front_ends) | length < 3)

- name: Restore the installation
  ansible.builtin.include_tasks: restore.yml
  when: casemate_is_first and (casemate_found.is_restoring or not casemate_found.credentials and casemate_restore | bool)

- name: Recover the service clusters
  ansible.builtin.include_tasks: recovery_clusters.yml
  when: casemate_is_first and casemate_recovers

- name: Start the front end
  casemate_unit:
    name: casemate-cloud
