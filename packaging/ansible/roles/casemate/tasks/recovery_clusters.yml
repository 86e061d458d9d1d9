- name: Restore the service clusters from their most advanced copies
  ansible.builtin.include_tasks: procedure.yml
  vars:
    casemate_procedure: cluster recover {{ casemate_key_options }}

# A recovery that reports a loss has still ended.
- name: Stop unless the clusters are back
  ansible.builtin.fail:
    msg: "{{ casemate_outcome | casemate_stop_report }}"
  when: not casemate_outcome | casemate_has_ended

- name: Note what was restored
  ansible.builtin.set_fact:
    casemate_recovery: "{{ casemate_outcome }}"
