- name: Restore the service clusters from their most advanced copies
  ansible.builtin.include_tasks: with_keys.yml
  vars:
    casemate_command: cluster recover {{ casemate_key_options }}
    casemate_exit_codes: [0, 1]

# A recovery that reports a loss has still ended.
- name: Show what was restored
  ansible.builtin.debug:
    msg: "{{ casemate_result.stdout_lines + casemate_result.stderr_lines }}"
  register: casemate_recovered
  failed_when: casemate_result.rc != 0 and casemate_result.stderr is not search('the copy that was restored|needs no recovery')
