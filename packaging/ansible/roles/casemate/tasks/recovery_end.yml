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
      ansible.builtin.include_tasks: with_keys.yml
      vars:
        casemate_command: restore merge {{ casemate_key_options }}
        casemate_exit_codes: [0, 1]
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
      vars:
        casemate_merged: "{{ casemate_result.stdout_lines + casemate_result.stderr_lines }}"
      ansible.builtin.debug:
        msg:
          clusters: "{{ casemate_recovered.msg }}"
          database: "{{ casemate_merged if casemate_status.needs_merge else ['The database has every write that reached the backup store.'] }}"
          limit: A write that reached neither a survivor nor the store is lost, and cannot be listed.
          former_hsms: "{{ casemate_remaining.releases | map('regex_replace', '^', 'Once no key is missing, free its host: ') | list }}"
          remaining: "{{ casemate_remaining.findings + ['Follow `casemate-cloud status`, and move the recovery key offline.'] }}"
      failed_when: casemate_remaining.has_losses
