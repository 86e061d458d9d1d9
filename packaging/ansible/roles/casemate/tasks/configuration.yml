- name: Find the network interface
  ansible.builtin.command: ip -oneline address show to {{ casemate_own_address }}
  register: casemate_link
  changed_when: false
  failed_when: casemate_link.stdout == ''

- name: Write the front end's files
  casemate_files:
    files:
      - path: /etc/casemate/ca.crt
        content: "{{ lookup('file', casemate_secrets ~ '/ca.crt', rstrip=false) }}"
      - path: /etc/casemate/api.pem
        content: "{{ lookup('file', casemate_api_identity or casemate_secrets ~ '/api.pem', rstrip=false) }}"
        group: casemate-cloud
        mode: "0640"
      - path: /etc/casemate/database-url
        content: "{{ casemate_database_url or casemate_patroni_url }}"
        group: casemate-cloud
        mode: "0640"
      - path: /etc/systemd/system/casemate-standby@.service.d/addresses.conf
        content: "{{ lookup('template', 'addresses.conf.j2') }}"

- name: Copy the files that the stores and the database need
  casemate_files:
    files:
      - path: "{{ item.path }}"
        content: "{{ lookup('file', item.source, rstrip=false) }}"
        group: casemate-cloud
        mode: "0640"
  loop: "{{ (casemate_store_files + [{'source': casemate_database_ca, 'path': '/etc/casemate/database-ca.crt'}]) | selectattr('source') | list }}"

- name: Write cloud.toml
  casemate_config:
    content: "{{ lookup('template', 'cloud.toml.j2') }}"

- name: Configure keepalived
  casemate_files:
    files:
      - path: /etc/keepalived/keepalived.conf
        content: "{{ lookup('template', 'keepalived.conf.j2') }}"
  when: casemate_virtual_address != ''

- name: Write a sample for the site's balancer
  ansible.builtin.template:
    src: haproxy.cfg.j2
    dest: "{{ casemate_secrets }}/haproxy.cfg"
    mode: "0644"
  delegate_to: localhost
  become: false
  when: casemate_is_first and not casemate_virtual_address
