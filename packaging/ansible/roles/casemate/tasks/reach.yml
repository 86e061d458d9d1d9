# Proves that the machine reaches `casemate_targets`, and stops a first installation for any fault so far.
- name: Connect to the other machines
  casemate_reach:
    targets: "{{ casemate_targets }}"
  register: casemate_reached

- name: Name what does not answer
  ansible.builtin.import_tasks: faults.yml
  vars:
    casemate_new_faults: "{{ casemate_reached.unreached | casemate_reach_faults(inventory_hostname) }}"

- name: Warn of large packets that vanish
  ansible.builtin.debug:
    msg: "{{ casemate_reached.dropped_sizes | casemate_size_warnings(inventory_hostname) }}"
  when: casemate_reached.dropped_sizes | length > 0

- name: Note those warnings
  ansible.builtin.set_fact:
    casemate_warnings: "{{ casemate_warnings + casemate_reached.dropped_sizes | casemate_size_warnings(inventory_hostname) }}"

# Every other run may be a repair, and so may a restore.
- name: Refuse a first installation with faults
  ansible.builtin.fail:
    msg: "{{ casemate_faults | join(' ') }}"
  when: casemate_faults | length > 0 and casemate_all | map(attribute='credentials') is not any and not casemate_restore | bool
