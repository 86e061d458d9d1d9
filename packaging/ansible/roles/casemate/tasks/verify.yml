- name: Give etcd and Patroni of release 0.6 a CA of their own
  when: hostvars[casemate_first].casemate_issued.has_one_ca | default(false) and casemate_is_front_end
  block:
    - name: Replace their certificates
      ansible.builtin.import_tasks: election_identity.yml

    - name: Wait for etcd and Patroni
      casemate_database:
        members: "{{ casemate_addresses }}"
      when: casemate_is_first

- name: Free the hosts whose daemons an older disk has brought back
  casemate_hosts:
    state: freed
    addresses: "{{ casemate_own_hosts }}"
  delegate_to: "{{ casemate_nearest }}"
  when: inventory_hostname == casemate_rebuilt

- name: Renew the pool's hosts
  ansible.builtin.import_tasks: renew_hosts.yml

- name: Give the pool its first key, or a new one if a machine was lost
  ansible.builtin.include_tasks: pool_key_change.yml
  when: casemate_is_first and casemate_changes_pool_key

- name: Check the clients' address
  when: casemate_virtual_address != '' and casemate_is_front_end
  block:
    - name: Look for the address
      ansible.builtin.command: ip -oneline address show to {{ casemate_virtual_address }}
      register: casemate_holding
      changed_when: false

    - name: Refuse several holders
      ansible.builtin.fail:
        msg: Every machine has {{ casemate_virtual_address }}. Let VRRP, which is IP protocol 112, pass between them.
      when: casemate_is_first and casemate_front_ends | map('extract', hostvars, ['casemate_holding', 'stdout']) is all

- name: Verify the installation
  when: casemate_is_first
  block:
    - name: Wait until every cluster is complete and backed up
      casemate_health:
        state: settled
      register: casemate_status

    - name: Forget the standbys of machines that have left the inventory
      ansible.builtin.include_tasks: forget.yml
      when: casemate_has_patroni and casemate_status.expected_standbys >= casemate_front_ends | length

    - name: Drill the backup
      ansible.builtin.include_tasks: drill.yml
      when: >-
        casemate_drill | bool or casemate_restored is defined or casemate_installed | default({}) is changed and casemate_keys | length > 0
        or (not casemate_status.last_drill or casemate_rotated is defined) and 'recipient' not in casemate_key_form

    - name: Report
      vars:
        casemate_deferred: "{{ groups.casemate | map('extract', hostvars) | selectattr('casemate_sealed.is_deferred', 'defined') | list }}"
      ansible.builtin.debug:
        msg: >-
          {{ ['The cloud serves at https://' ~ casemate_name ~ ':8443.']
             + ([] if casemate_api_identity else ['Clients must trust ' ~ casemate_secrets ~ '/ca.crt.'])
             + casemate_summary
             + (['The hosts have a new pool key.'] if casemate_needs_pool_key else [])
             + casemate_keys | map('regex_replace', '^(.+)$', 'Move \1 offline.') | list
             + casemate_signers | map('regex_replace', '^(.+)$', 'Keep \1 with the recovery key.') | list
             + (['The front ends now run this release. Run the playbook again to seal the machines.'] if casemate_deferred else [])
             + casemate_present | map('extract', hostvars, 'casemate_faults') | flatten | unique | list
             + casemate_present | map('extract', hostvars) | map(attribute='casemate_warnings', default=[]) | flatten | unique | list
             + casemate_status.findings }}
