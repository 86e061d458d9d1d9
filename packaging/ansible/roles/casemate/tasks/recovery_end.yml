- name: Start the relays
  casemate_relay:
    address: "{{ casemate_own_address }}"
    wanted: "{{ casemate_relay }}"

- name: Offer the clients' address
  casemate_unit:
    name: keepalived
    restart_for: "{{ casemate_keepalived_files }}"
  when: casemate_virtual_address != ''

- name: Account for the lost writes
  when: casemate_is_first
  block:
    - name: Wait until a front end has compared the database with the store
      casemate_health:
        state: compared
      register: casemate_status

    - name: Merge the writes that the survivor's database lacks
      ansible.builtin.include_tasks: recovery_merge.yml
      when: casemate_status.needs_merge

    - name: Compare again
      casemate_health:
        state: compared
      register: casemate_remaining

    - name: Record that the recovery has ended
      ansible.builtin.file:
        path: "{{ casemate_state }}/playbook-recovery"
        state: absent

    - name: Report what was lost, and what is left to do
      ansible.builtin.debug:
        msg: "{{ casemate_recovery | casemate_recovery_report(casemate_merge, casemate_remaining) }}"
      failed_when: casemate_recovery | casemate_recovery_has_failed(casemate_merge, casemate_remaining)
