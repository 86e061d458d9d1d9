# Changes only the pool key in the cloud.toml of `casemate_peer`, because only install.yml applies the inventory.
- name: Name the pool key in cloud.toml
  casemate_config:
    pool_key: "{{ casemate_fingerprint }}"
  delegate_to: "{{ casemate_peer }}"

- name: Restart the front end
  casemate_unit:
    name: casemate-cloud
    restart_for: [/etc/casemate/cloud.toml]
    stop_first: "{{ ['keepalived'] if casemate_virtual_address else [] }}"
    absent: "{{ casemate_revoked }}"
  delegate_to: "{{ casemate_peer }}"

- name: Wait for the front end
  casemate_health:
    state: serving
  delegate_to: "{{ casemate_peer }}"
