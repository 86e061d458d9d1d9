# Runs the command until it stops, does what it asks for, and repeats while that helps.
- name: Begin or continue the rotation
  ansible.builtin.include_tasks: with_keys.yml
  vars:
    casemate_command: >-
      rotate credentials {{ '--resume' if casemate_has_begun | default(false) else '' }}
      {% for name in casemate_rotation_ignore %} --ignore {{ name | quote }}{% endfor %} {{ casemate_key_form | casemate_new_key_options }}
    casemate_makes_key: true
    casemate_exit_codes: [0, 1]
  when: casemate_is_first

- name: Note where the rotation has stopped
  ansible.builtin.set_fact:
    casemate_stop: "{{ hostvars[casemate_first].casemate_result }}"
    casemate_has_begun: "{{ 'nothing was changed' not in hostvars[casemate_first].casemate_result.stderr }}"
    casemate_renewed_distant: false
    casemate_rounds: "{{ casemate_rounds | default(0) | int + 1 }}"

- name: Distribute the credentials
  ansible.builtin.import_tasks: credentials.yml

- name: Renew the pool's hosts
  ansible.builtin.import_tasks: renew_hosts.yml
  when: casemate_stop.stdout is search('pool (host|relay)-config')

- name: Stop for what only the operator can resolve
  ansible.builtin.fail:
    msg: "{{ casemate_stop.stdout_lines + casemate_stop.stderr_lines + ['Resolve this, and run the playbook again.'] }}"
  vars:
    casemate_steps: >-
      {{ casemate_front_ends | map('extract', hostvars, 'casemate_distributed') | list
         + casemate_front_ends | map('extract', hostvars, 'casemate_renewed') | list
         + casemate_front_ends | map('extract', hostvars, 'casemate_relayed') | list }}
  when:
    - casemate_is_first and casemate_stop.rc != 0
    - casemate_steps | select('changed') | list == [] and not casemate_renewed_distant or casemate_rounds | int >= 12

- name: Repeat
  ansible.builtin.include_tasks: rotation_round.yml
  when: casemate_stop.rc != 0
