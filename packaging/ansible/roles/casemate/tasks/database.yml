- name: Write the database's files
  casemate_files:
    files:
      - path: /etc/casemate/patroni.pem
        content: "{{ lookup('file', casemate_secrets ~ '/database-' ~ casemate_own_address ~ '.pem', rstrip=false) }}"
        only_if_absent: "{{ casemate_authority.is_ca_lost }}"
        group: postgres
        mode: "0640"
      - path: /etc/casemate/database.pem
        content: "{{ lookup('file', casemate_secrets ~ '/front-end-' ~ casemate_own_address ~ '.pem', rstrip=false) }}"
        only_if_absent: "{{ casemate_authority.is_ca_lost }}"
        group: casemate-cloud
        mode: "0640"
      - path: /etc/systemd/system/etcd.service.d/casemate.conf
        content: "{{ lookup('template', 'etcd.conf.j2') }}"
      - path: /etc/systemd/system/patroni.service.d/casemate.conf
        content: "{{ lookup('template', 'patroni.conf.j2') }}"
      - path: /etc/patroni/config.yml
        content: "{{ lookup('template', 'patroni.yml.j2') }}"
      - path: /usr/local/lib/casemate/link_rules.py
        content: "{{ lookup('file', 'link_rules.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/database_rules.py
        content: "{{ lookup('file', 'database_rules.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/database_cluster.py
        content: "{{ lookup('file', 'database_cluster.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/database_storage.py
        content: "{{ lookup('file', 'database_storage.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/database_service.py
        content: "{{ lookup('file', 'database_service.py', rstrip=false) }}"
      - path: /usr/local/lib/casemate/database_lease.py
        content: "{{ lookup('file', 'database_lease.py', rstrip=false) }}"
      - path: /etc/systemd/system/casemate-lease.service
        content: "{{ lookup('file', 'casemate-lease.service', rstrip=false) }}"
      - path: /usr/local/sbin/casemate-database
        content: "#!/bin/sh\nexec /usr/bin/python3 -BEsu /usr/local/lib/casemate/database_service.py \"$@\"\n"
        mode: "0755"
      - path: /etc/systemd/system/casemate-database.service
        content: "{{ lookup('file', 'casemate-database.service', rstrip=false) }}"

- name: Discard what is left of the etcd cluster
  casemate_etcd:
    state: discarded
    members: "{{ casemate_addresses }}"
  when: casemate_recovers

- name: Keep the one CA of release 0.6 until Patroni has restarted with the new paths
  casemate_files:
    files:
      - { path: /etc/casemate/election-ca.crt, source: /etc/casemate/ca.crt }
      - { path: /etc/casemate/etcd.pem, source: /etc/casemate/patroni.pem, group: etcd, mode: "0640" }
      - { path: /etc/casemate/election.pem, source: /etc/casemate/patroni.pem, group: postgres, mode: "0640" }
  when: casemate_authority.has_one_ca

- name: Give etcd and Patroni a CA of their own
  ansible.builtin.import_tasks: election_identity.yml
  when: not casemate_authority.has_one_ca

- name: Create the etcd cluster
  casemate_etcd:
    state: founded
    members: "{{ casemate_addresses }}"
  register: casemate_founded
  when: casemate_recovers or casemate_all | map(attribute='has_database') is not any

- name: Update the etcd cluster
  when: casemate_founded is skipped
  block:
    - name: Start etcd's members
      casemate_etcd:
        state: started
        members: "{{ casemate_addresses }}"
      when: casemate_found.has_etcd

    - name: Remove the members that have left the inventory or lost their disks
      casemate_etcd:
        state: pruned
        members: "{{ casemate_front_ends | map('extract', hostvars) | selectattr('casemate_found.has_etcd') | map('casemate_address') | list }}"
      when: casemate_is_first

    - name: Add the new members
      casemate_etcd:
        state: joined
        address: "{{ casemate_own_address }}"
        members: "{{ casemate_addresses }}"
      throttle: 1
      when: not casemate_found.has_etcd

- name: Wait for etcd
  casemate_etcd:
    state: healthy
    members: "{{ casemate_addresses }}"
  when: casemate_is_first

- name: Start the service that watches the database
  casemate_unit:
    name: casemate-database
    restart_for:
      - /usr/local/lib/casemate/link_rules.py
      - /usr/local/lib/casemate/database_rules.py
      - /usr/local/lib/casemate/database_cluster.py
      - /usr/local/lib/casemate/database_storage.py
      - /usr/local/lib/casemate/database_service.py
      - /etc/systemd/system/casemate-database.service

- name: Start the service that gives up the lead on a bad disk
  casemate_unit:
    name: casemate-lease
    restart_for:
      - /usr/local/lib/casemate/link_rules.py
      - /usr/local/lib/casemate/database_rules.py
      - /usr/local/lib/casemate/database_cluster.py
      - /usr/local/lib/casemate/database_lease.py
      - /usr/local/lib/casemate/disk_proof.py
      - /etc/systemd/system/casemate-lease.service
      - /etc/casemate/machines.json
      - /etc/casemate/election-ca.crt
      - /etc/casemate/election.pem

- name: Start Patroni, or have it load new machines and certificates
  casemate_unit:
    name: patroni
    reload_for: [/etc/patroni/config.yml, /etc/casemate/ca.crt, /etc/casemate/patroni.pem, /etc/casemate/election.pem]

- name: Choose the first primary of a new etcd cluster
  vars:
    casemate_founders: >-
      {{ casemate_front_ends | map('extract', hostvars) | selectattr('casemate_found.has_database') | map('casemate_address') | list
         or casemate_addresses[:1] }}
  casemate_patroni:
    state: elected
    founders: "{{ casemate_founders }}"
  when: casemate_founded is not skipped and casemate_own_address in casemate_founders

- name: Apply Patroni's settings, wait for synchronous replication, and create the database
  casemate_database:
    members: "{{ casemate_addresses }}"
    settings: "{{ casemate_patroni_settings }}"
  when: casemate_is_first
