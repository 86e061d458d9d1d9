- name: Find the network interface
  ansible.builtin.command: ip -oneline address show to {{ casemate_own_address }}
  register: casemate_link
  changed_when: false
  failed_when: casemate_link.stdout == ''

- name: Write the files of the service that keeps the addresses
  casemate_files:
    files:
      - path: /etc/systemd/system/casemate-standby@.service.d/addresses.conf
        content: "{{ lookup('template', 'addresses.conf.j2') }}"
      - path: /etc/casemate/machines.json
        content: "{{ casemate_machine_settings | to_nice_json }}"
      - path: /usr/local/lib/casemate/disk_proof.py
        content: "{{ lookup('file', 'disk_proof.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/address_rules.py
        content: "{{ lookup('file', 'address_rules.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/address_service.py
        content: "{{ lookup('file', 'address_service.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/priority-is-recent
        content: "{{ lookup('file', 'priority-is-recent', rstrip=false) }}"
        mode: "0755"
      - path: /etc/systemd/system/casemate-addresses.service
        content: "{{ lookup('file', 'casemate-addresses.service', rstrip=false) }}"

- name: Start the service that keeps the addresses
  casemate_unit:
    name: casemate-addresses
    restart_for:
      - /usr/local/lib/casemate/disk_proof.py
      - /usr/local/lib/casemate/address_rules.py
      - /usr/local/lib/casemate/address_service.py
      - /etc/systemd/system/casemate-addresses.service
