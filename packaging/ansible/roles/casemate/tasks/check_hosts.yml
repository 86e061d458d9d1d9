- name: Probe the addresses of the pool's hosts
  ansible.builtin.import_tasks: reach.yml
  vars:
    casemate_further_hosts: >-
      {{ casemate_pool | rejectattr('address', 'in', casemate_present | map('extract', hostvars, 'casemate_own_address') | list) | list }}
    casemate_targets: "{{ inventory_hostname | casemate_host_targets(casemate_front_ends, casemate_further_hosts) }}"
