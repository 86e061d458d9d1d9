- name: Restore the database and the clusters
  ansible.builtin.include_tasks: with_keys.yml
  vars:
    casemate_command: restore all {{ casemate_key_options }}
    casemate_exit_codes: [0, 1]

# A restore that reports a loss has still ended, and cannot be repeated.
- name: Record that the restore has ended
  ansible.builtin.file:
    path: "{{ casemate_state }}/playbook-restore"
    state: absent
  register: casemate_restored
  when: casemate_result.rc == 0 or 'The installation is restored' in casemate_result.stdout

- name: Show what was restored
  ansible.builtin.debug:
    msg: "{{ casemate_result.stdout_lines + casemate_result.stderr_lines }}"
  failed_when: casemate_result.rc != 0
