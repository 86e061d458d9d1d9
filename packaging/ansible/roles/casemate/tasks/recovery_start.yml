- name: Have the survey unlock a survivor whose peers are lost
  ansible.builtin.set_fact:
    casemate_unseals: true

- name: Survey the machines
  ansible.builtin.import_tasks: survey.yml

- name: Check that there are a survivor, a recovery key and the CA
  ansible.builtin.assert:
    that:
      - casemate_found.credentials != ''
      - casemate_all | map(attribute='has_database') is any or not casemate_has_patroni
      - casemate_keys | length > 0
      - (casemate_secrets ~ '/ca.crt') is file or casemate_ca_step == 'add'
    fail_msg: >-
      A recovery needs a machine that has its data, and the CA and recovery*.key in {{ casemate_secrets }}.
      If every machine is lost, run install.yml with casemate_restore=true.
    quiet: true
  when: casemate_is_first

- name: Refuse to recover a cluster that has its majority
  casemate_etcd:
    state: lost
    members: "{{ casemate_addresses }}"
  when: casemate_found.has_etcd and casemate_all | map(attribute='is_recovering') is not any

- name: Record that a recovery has begun
  casemate_files:
    files:
      - path: "{{ casemate_state }}/playbook-recovery"
        content: ""
  when: casemate_is_first

- name: Have the installation's tasks recover
  ansible.builtin.set_fact:
    casemate_recovers: true
