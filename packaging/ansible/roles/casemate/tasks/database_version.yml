# Existing data keeps its version, also after Debian has moved on to a newer one.
- name: Find PostgreSQL's major version
  ansible.builtin.shell:
    cmd: set -o pipefail; cat /var/lib/postgresql/casemate/PG_VERSION || ls -v /usr/lib/postgresql | tail -n 1
    executable: /bin/bash
  register: casemate_postgresql
  changed_when: false

- name: Refuse different major versions, which cannot replicate
  vars:
    casemate_versions: "{{ casemate_front_ends | map('extract', hostvars, ['casemate_postgresql', 'stdout']) | list }}"
  ansible.builtin.fail:
    msg: >-
      The machines have different major versions of PostgreSQL: {{ casemate_front_ends | zip(casemate_versions) | map('join', ' has ') | join(', ') }}.
      Install the same release of Debian on all of them.
  when: casemate_is_first and casemate_versions | unique | length > 1
