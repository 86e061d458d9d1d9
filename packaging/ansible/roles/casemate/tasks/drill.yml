- name: Check that there is a recovery key
  ansible.builtin.assert:
    that: casemate_keys | length > 0
    fail_msg: The drill needs recovery*.key in {{ casemate_secrets }}.
    quiet: true

- name: Restore the backup into memory
  ansible.builtin.include_tasks: procedure.yml
  vars:
    casemate_procedure: backup drill --scratch /dev/shm {{ casemate_key_options }}

- name: Show the drill's result
  ansible.builtin.debug:
    msg: "{{ casemate_outcome | casemate_summary }}"
  failed_when: casemate_outcome.result != 'complete'

- name: Wait until the front end has read that result
  casemate_health:
    state: serving
    is_steady: true
  register: casemate_status
