- name: Move the recovery keys to the operator's machine
  casemate_collect_keys:
    source: "{{ casemate_lent }}"
    destination: "{{ casemate_secrets }}"
  no_log: true
