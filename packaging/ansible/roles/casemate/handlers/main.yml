- name: Wait for etcd
  casemate_etcd:
    state: healthy
    members: "{{ casemate_addresses }}"

- name: Wait for synchronous replication
  casemate_database:
    members: "{{ casemate_addresses }}"
