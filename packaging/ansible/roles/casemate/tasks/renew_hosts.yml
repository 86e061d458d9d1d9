- name: Restart the pool's hosts that have a former CA or program, one at a time
  casemate_hosts:
    state: renewed
    addresses: "{{ [casemate_own_address] + casemate_hsm_addresses }}"
  throttle: 1
  register: casemate_renewed

- name: Start, renew or remove the relay, one at a time
  casemate_relay:
    address: "{{ casemate_own_address }}"
    wanted: "{{ casemate_relay }}"
  throttle: 1
  register: casemate_relayed
