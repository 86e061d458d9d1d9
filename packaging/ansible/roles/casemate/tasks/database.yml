# Existing data keeps its version, also after Debian has moved on to a newer one.
- name: Find PostgreSQL's major version
  ansible.builtin.shell:
    cmd: set -o pipefail; cat /var/lib/postgresql/casemate/PG_VERSION || ls -v /usr/lib/postgresql | tail -n 1
    executable: /bin/bash
  register: casemate_postgresql
  changed_when: false

- name: Write the database's files
  vars:
    casemate_identity: "{{ lookup('file', casemate_secrets ~ '/database-' ~ casemate_own_address ~ '.pem', rstrip=false) }}"
  casemate_files:
    files:
      - path: /etc/casemate/etcd.pem
        content: "{{ casemate_identity }}"
        group: etcd
        mode: "0640"
      - path: /etc/casemate/patroni.pem
        content: "{{ casemate_identity }}"
        group: postgres
        mode: "0640"
      - path: /etc/casemate/database.pem
        content: "{{ lookup('file', casemate_secrets ~ '/front-end-' ~ casemate_own_address ~ '.pem', rstrip=false) }}"
        group: casemate-cloud
        mode: "0640"
      - path: /etc/systemd/system/etcd.service.d/casemate.conf
        content: "{{ lookup('template', 'etcd.conf.j2') }}"
      - path: /etc/systemd/system/patroni.service.d/casemate.conf
        content: "{{ lookup('template', 'patroni.conf.j2') }}"
      - path: /etc/patroni/config.yml
        content: "{{ lookup('template', 'patroni.yml.j2') }}"

- name: Create the etcd cluster
  casemate_etcd:
    state: founded
    members: "{{ casemate_addresses }}"
  when: casemate_all | map(attribute='has_database') is not any

- name: Update the etcd cluster
  when: casemate_all | map(attribute='has_database') is any
  block:
    - name: Start etcd's members
      casemate_unit:
        name: etcd
      when: casemate_found.has_etcd

    - name: Remove the members that have left the inventory or lost their disks
      casemate_etcd:
        state: pruned
        members: "{{ groups.casemate | map('extract', hostvars) | selectattr('casemate_found.has_etcd') | map('casemate_address') | list }}"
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

- name: Start Patroni, or have it admit new machines
  casemate_unit:
    name: patroni
    reload_for: [/etc/patroni/config.yml]

- name: Wait for synchronous replication, and create the database
  casemate_database:
    members: "{{ casemate_addresses }}"
  when: casemate_is_first
