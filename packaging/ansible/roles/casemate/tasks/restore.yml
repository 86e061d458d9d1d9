- name: Restore the database and the clusters
  ansible.builtin.include_tasks: procedure.yml
  vars:
    casemate_procedure: restore all {{ casemate_key_options }}

# A restore that reports a loss has still ended, and cannot be repeated.
- name: Record that the restore has ended
  ansible.builtin.file:
    path: "{{ casemate_state }}/playbook-restore"
    state: absent
  register: casemate_restored
  when: casemate_outcome | casemate_has_ended

- name: Stop unless everything is restored
  ansible.builtin.fail:
    msg: "{{ casemate_outcome | casemate_restore_stop_report }}"
  when: casemate_outcome.result != 'complete'

- name: Note what was restored
  ansible.builtin.set_fact:
    casemate_summary: "{{ casemate_outcome | casemate_summary }}"
