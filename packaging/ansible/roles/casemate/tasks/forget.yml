- name: Forget the missing standbys and front ends
  ansible.builtin.command: casemate-cloud installation forget-standbys --config /etc/casemate/cloud.toml
  changed_when: true

- name: Wait until the front end has noticed
  casemate_health:
    state: serving
    is_steady: true
  register: casemate_status
