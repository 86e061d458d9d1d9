- name: Write the front end's files
  casemate_files:
    files:
      - path: /etc/casemate/ca.crt
        content: "{{ lookup('file', casemate_secrets ~ '/ca.crt', rstrip=false) }}"
      - path: /etc/casemate/api.pem
        content: "{{ lookup('file', casemate_api_identity or casemate_secrets ~ '/api.pem', rstrip=false) }}"
        only_if_absent: "{{ casemate_authority.is_ca_lost and not casemate_api_identity }}"
        group: casemate-cloud
        mode: "0640"
      - path: /etc/casemate/database-url
        content: "{{ casemate_database_url or casemate_patroni_url }}"
        group: casemate-cloud
        mode: "0640"
      - path: /etc/casemate/proxy.env
        content: "{{ lookup('template', 'proxy.env.j2') }}"
        mode: "0600"
      - path: /etc/systemd/system/casemate-cloud.service.d/proxy.conf
        content: "[Service]\nEnvironmentFile=/etc/casemate/proxy.env\n"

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
    pool_key: "{{ casemate_fingerprint if casemate_key_plan.is_named else '' }}"

- name: Configure keepalived
  casemate_files:
    files:
      - path: /etc/keepalived/keepalived.conf
        content: "{{ lookup('template', 'keepalived.conf.j2') }}"
      - path: /etc/systemd/system/keepalived.service.d/casemate.conf
        content: "{{ lookup('file', 'keepalived-unit.conf', rstrip=false) }}"
  when: casemate_virtual_address != ''

- name: Write a sample for the site's balancer
  ansible.builtin.template:
    src: haproxy.cfg.j2
    dest: "{{ casemate_secrets }}/haproxy.cfg"
    mode: "0644"
  delegate_to: localhost
  become: false
  when: casemate_is_first and not casemate_virtual_address
