# Restarts `casemate_host`, which then reads its machine's pool key.
- name: Wait until every cluster can do without the host
  casemate_health:
    state: restartable
    absent: "{{ casemate_absent_hosts }}"
    is_steady: true
  when: casemate_stale.has_daemon

- name: Restart the host
  ansible.builtin.systemd:
    name: casemate-standby@{{ casemate_host.address | replace('.', '-') }}
    state: restarted
    daemon_reload: true
  delegate_to: "{{ casemate_host.machine }}"

- name: Wait until it has resumed with the key
  casemate_hosts:
    state: resumed
    addresses: ["{{ casemate_host.address }}"]
    pool_key: "{{ casemate_fingerprint }}"
