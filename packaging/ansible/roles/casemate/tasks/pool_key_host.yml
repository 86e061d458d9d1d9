# Makes `casemate_host` read its machine's pool key. Only a first key needs a restart.
# A later key is reloaded, because after the loss of a machine this host may run a cluster's last HSM.
- name: Wait until every cluster can do without the host
  casemate_health:
    state: restartable
    absent: "{{ casemate_absent_hosts }}"
    is_steady: true
  when: casemate_stale.has_daemon and not casemate_stale.has_key

- name: Reload or restart the host
  ansible.builtin.systemd:
    name: casemate-standby@{{ casemate_host.address | replace('.', '-') }}
    state: "{{ 'reloaded' if casemate_stale.has_key else 'restarted' }}"
    daemon_reload: true
  delegate_to: "{{ casemate_host.machine }}"

- name: Wait until it runs with the key
  casemate_hosts:
    state: resumed
    addresses: ["{{ casemate_host.address }}"]
    pool_key: "{{ casemate_fingerprint }}"
