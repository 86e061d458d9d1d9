- name: Survey the machines
  ansible.builtin.import_tasks: survey.yml

- name: Check that the machine is installed, and that the new recovery key has a place
  ansible.builtin.assert:
    that:
      - casemate_found.credentials != '' or not casemate_is_front_end
      - casemate_found.hosts | length > 0 or inventory_hostname not in casemate_holders
      - casemate_secrets is directory
    fail_msg: Run install.yml first, with the same casemate_secrets.
    quiet: true

- name: Record which machine has the newest credentials
  casemate_files:
    files:
      - path: "{{ casemate_state }}/playbook-rotation"
        content: ""
  when: casemate_is_first

- name: Rotate
  ansible.builtin.include_tasks: rotation_round.yml

- name: Record that the pool key may have leaked too
  ansible.builtin.import_tasks: pool_key.yml

- name: Record that the rotation has ended
  ansible.builtin.file:
    path: "{{ casemate_state }}/playbook-rotation"
    state: absent
  register: casemate_rotated

- name: Note what was not replaced
  ansible.builtin.set_fact:
    casemate_summary: "{{ casemate_outcome | casemate_rotation_summary }}"
  when: casemate_is_first

- name: Verify the installation
  ansible.builtin.import_tasks: verify.yml

- name: Fail if retired secrets remain
  ansible.builtin.fail:
    msg: The rotation has ended, but has left what the report names.
  when: casemate_is_first and casemate_rotation.result != 'complete'
