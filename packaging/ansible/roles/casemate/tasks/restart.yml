- name: Apply changes to the database
  when: casemate_has_patroni
  block:
    - name: Restart etcd if it has changed
      casemate_unit:
        name: etcd
        restart_for: [/etc/casemate/election-ca.crt, /etc/casemate/etcd.pem, /etc/systemd/system/etcd.service.d/casemate.conf, /usr/bin/etcd]
      notify: Wait for etcd

    - name: Let etcd recover
      ansible.builtin.meta: flush_handlers

    - name: Restart Patroni and PostgreSQL if they have changed
      casemate_unit:
        name: patroni
        restart_for:
          # The sessions of a former CA must end.
          - /etc/casemate/ca.crt
          - /etc/systemd/system/patroni.service.d/casemate.conf
          - /usr/bin/patroni
          - /usr/lib/postgresql/{{ casemate_postgresql.stdout }}/bin/postgres
      notify: Wait for synchronous replication

- name: Let the database recover
  ansible.builtin.meta: flush_handlers

- name: Restart the front end if it has changed
  casemate_unit:
    name: casemate-cloud
    restart_for: >-
      {{ ['/etc/casemate/cloud.toml', '/etc/casemate/database-url', '/etc/casemate/proxy.env', casemate_state ~ '/credentials.json', '/usr/bin/casemate-cloud']
      + casemate_store_files | map(attribute='path') | list }}
    reload_for: [/etc/casemate/api.pem]
    # This hands the clients' address to another machine.
    stop_first: "{{ ['keepalived'] if casemate_virtual_address else [] }}"

- name: Wait for the front end
  casemate_health:
    state: serving

- name: Offer the clients' address
  casemate_unit:
    name: keepalived
    restart_for: "{{ casemate_keepalived_files }}"
  when: casemate_virtual_address != ''
