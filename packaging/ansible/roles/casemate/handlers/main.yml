- name: Wait for etcd
  casemate_etcd:
    state: healthy
    members: "{{ casemate_addresses }}"

- name: Wait for synchronous replication
  casemate_database:
    members: "{{ casemate_addresses }}"
    # Patroni records a new synchronous standby in a later cycle, and promotes no other.
    steady_seconds: 5
