- name: Renew the pool's hosts
  ansible.builtin.import_tasks: renew_hosts.yml

- name: Verify the installation
  when: casemate_is_first
  block:
    - name: Wait until every cluster is complete and backed up
      casemate_health:
        state: settled
      register: casemate_status

    - name: Drill the backup
      ansible.builtin.include_tasks: drill.yml
      when: >-
        casemate_drill | bool or not casemate_status.last_drill or casemate_restored is defined or casemate_rotated is defined
        or casemate_installed is changed and casemate_keys | length > 0

    - name: Report
      ansible.builtin.debug:
        msg: >-
          {{ ['The cloud serves at https://' ~ casemate_name ~ ':8443.']
             + ([] if casemate_api_identity else ['Clients must trust ' ~ casemate_secrets ~ '/ca.crt.'])
             + casemate_keys | map('regex_replace', '^(.+)$', 'Move \1 offline.') | list + casemate_status.findings }}
