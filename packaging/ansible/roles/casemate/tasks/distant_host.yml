# Starts or renews `casemate_host`, whose machine has no front end. The first machine answers for it.
- name: Get the configuration that a host needs
  casemate_hosts:
    state: "{{ 'examined' if casemate_renews else 'offered' }}"
    addresses: ["{{ casemate_host.address }}"]
    is_configured: "{{ casemate_host.address in hostvars[casemate_host.machine].casemate_found.hosts
                       and (casemate_renews or casemate_host.machine != casemate_rebuilt) or casemate_host.address in casemate_configured }}"
  register: casemate_offer
  no_log: true

- name: Start the host
  casemate_hosts:
    state: supplied
    addresses: ["{{ casemate_host.address }}"]
    config: "{{ casemate_offer.config }}"
    has_daemon: "{{ casemate_offer.has_daemon }}"
    restarts: "{{ not casemate_renews }}"
  delegate_to: "{{ casemate_host.machine }}"
  register: casemate_supplied

- name: Note that the host has its configuration
  ansible.builtin.set_fact:
    casemate_configured: "{{ casemate_configured | union([casemate_host.address]) }}"
    casemate_renewed_distant: "{{ casemate_renewed_distant or casemate_supplied.is_outdated }}"

- name: Restart a host that has a former CA or program
  when: casemate_renews and casemate_supplied.is_outdated
  block:
    - name: Wait until every cluster can do without it
      casemate_health:
        state: redundant
        is_steady: true
      when: casemate_offer.has_daemon

    - name: Restart the host
      ansible.builtin.systemd:
        name: casemate-standby@{{ casemate_host.address | replace('.', '-') }}
        state: restarted
        daemon_reload: true
      delegate_to: "{{ casemate_host.machine }}"

    - name: Wait until it has resumed
      casemate_hosts:
        state: resumed
        addresses: ["{{ casemate_host.address }}"]
