- name: Merge the lost writes
  ansible.builtin.include_tasks: procedure.yml
  vars:
    casemate_procedure: restore merge {{ casemate_key_options }}

# The last report covers a merge that has failed, because the operator can repeat that while the cloud serves.
- name: Stop if the merge has no outcome
  ansible.builtin.fail:
    msg: "{{ casemate_outcome | casemate_stop_report }}"
  when: not casemate_outcome | casemate_has_outcome

- name: Note what was merged
  ansible.builtin.set_fact:
    casemate_merge: "{{ casemate_outcome }}"
