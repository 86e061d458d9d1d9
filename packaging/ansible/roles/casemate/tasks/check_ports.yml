- name: Probe the machines' own addresses
  ansible.builtin.import_tasks: reach.yml
  vars:
    casemate_targets: >-
      {{ inventory_hostname | casemate_machine_targets(
           dict(casemate_present | zip(casemate_present | map('extract', hostvars, 'casemate_own_address'))), casemate_front_ends, casemate_holders,
           casemate_present | casemate_relays(hostvars), casemate_has_patroni, [casemate_tang_port] if casemate_bindings == ['peers'] else []) }}
