- name: Start or renew the hosts of the machines that run only HSMs, one at a time
  ansible.builtin.include_tasks: distant_host.yml
  vars:
    casemate_renews: true
  loop: "{{ casemate_distant_hosts }}"
  loop_control:
    loop_var: casemate_host
  when: casemate_is_first

- name: Write the appliances' configurations
  ansible.builtin.include_tasks: appliance.yml
  vars:
    casemate_appliance_file: "{{ casemate_secrets }}/appliance-{{ casemate_appliance.address.split('/')[0] }}.toml"
    casemate_appliance_network: "{{ casemate_appliance | casemate_appliance_network }}"
  loop: "{{ casemate_appliances }}"
  loop_control:
    loop_var: casemate_appliance
  when: casemate_is_first

- name: Restart the pool's hosts that have a former CA or program, one at a time
  casemate_hosts:
    state: renewed
    addresses: "{{ casemate_own_hosts }}"
  throttle: 1
  register: casemate_renewed
  when: casemate_is_front_end

- name: Start, renew or remove the relay, one at a time
  casemate_relay:
    address: "{{ casemate_own_address }}"
    wanted: "{{ casemate_relay }}"
  throttle: 1
  register: casemate_relayed
  when: casemate_is_front_end
