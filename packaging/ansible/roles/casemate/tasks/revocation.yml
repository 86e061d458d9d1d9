- name: Check the machine's name
  ansible.builtin.assert:
    that: casemate_machine in groups.casemate
    fail_msg: "Pass -e casemate_machine=NAME, with one of these: {{ groups.casemate | join(', ') }}."
    quiet: true

- name: Leave it out
  ansible.builtin.set_fact:
    casemate_revoked: "{{ casemate_machine }}"

- name: Survey the machines
  ansible.builtin.import_tasks: survey.yml

- name: Check that the peers were what unlocked the disk
  vars:
    casemate_lost: "{{ hostvars[casemate_machine].casemate_seal | default('') }}"
  ansible.builtin.assert:
    that:
      - casemate_lost in ['', 'peers']
      - casemate_found.tang != ''
    fail_msg: The peers have not sealed {{ casemate_machine }}, so this playbook cannot make its disk useless. Follow "After a leak" in the manual.
    quiet: true
  when: casemate_is_first

- name: Replace the keys of Tang and of the machines
  ansible.builtin.import_tasks: seal.yml

- name: Record that the lost machine had the pool key
  ansible.builtin.import_tasks: pool_key.yml

- name: Replace the pool key
  ansible.builtin.include_tasks: pool_key_change.yml
  when: casemate_is_first and casemate_changes_pool_key

- name: Report
  ansible.builtin.debug:
    msg:
      - No machine unlocks the disk of {{ casemate_machine }} any more. Replace that machine, because until then each other one has one peer fewer.
      - If the machine was taken while it ran, or may have started on this network since, follow "After a leak" in the manual.
  when: casemate_is_first
