- name: Check that there is a recovery key
  ansible.builtin.assert:
    that: casemate_keys | length > 0
    fail_msg: "{{ inventory_hostname }} is locked, and needs recovery*.key in {{ casemate_secrets }}."
    quiet: true
  when: casemate_is_front_end

- name: Unlock the machine with the recovery key
  ansible.builtin.include_tasks: with_keys.yml
  vars:
    casemate_command: installation unseal {{ casemate_key_options }}
  when: casemate_is_front_end

- name: Discard the seal of a machine that runs only HSMs
  casemate_seal:
    state: discarded
  when: not casemate_is_front_end
