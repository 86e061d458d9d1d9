# Runs `casemate_procedure`, a command that takes --json, and sets `casemate_outcome`. The caller must stop for a failure.
- name: Run the command among the recovery keys
  ansible.builtin.include_tasks: with_keys.yml
  vars:
    casemate_command: "{{ casemate_procedure }} --json"
    casemate_may_fail: true

- name: Read the outcome
  ansible.builtin.set_fact:
    casemate_outcome: "{{ casemate_result | casemate_outcome }}"

- name: Show the command's log
  ansible.builtin.debug:
    msg: "{{ casemate_outcome.log }}"
