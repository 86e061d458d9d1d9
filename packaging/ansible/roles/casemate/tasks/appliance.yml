- name: Get the configuration that an appliance needs
  vars:
    casemate_saved: "{{ lookup('file', casemate_appliance_file, rstrip=false) if casemate_appliance_file is file else '' }}"
  casemate_hosts:
    state: examined
    addresses: ["{{ casemate_appliance.address.split('/')[0] }}"]
    is_configured: "{{ casemate_saved.endswith(casemate_appliance_network) }}"
  register: casemate_offer
  no_log: true

- name: Save it for the appliance's boot disk
  ansible.builtin.copy:
    content: "{{ casemate_offer.config }}{{ casemate_appliance_network }}"
    dest: "{{ casemate_appliance_file }}"
    mode: "0600"
  delegate_to: localhost
  become: false
  no_log: true
  when: casemate_offer.config != ''
