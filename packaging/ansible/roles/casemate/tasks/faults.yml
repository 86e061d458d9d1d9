# Shows `casemate_new_faults` at once, because a later task may fail for one of them.
- name: Warn of faults
  ansible.builtin.debug:
    msg: "{{ casemate_new_faults }}"
  when: casemate_new_faults | length > 0

- name: Note the faults
  ansible.builtin.set_fact:
    casemate_faults: "{{ casemate_faults + casemate_new_faults }}"
