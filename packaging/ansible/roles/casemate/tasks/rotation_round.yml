# Runs the command until it stops, does what it asks for, and repeats while that helps.
- name: Begin or continue the rotation
  ansible.builtin.include_tasks: procedure.yml
  vars:
    casemate_procedure: >-
      rotate credentials {{ '--resume' if casemate_rotation.has_begun | default(false) else '' }}
      {% for name in casemate_rotation_ignore %} --ignore {{ name | quote }}{% endfor %} {{ casemate_key_form | casemate_new_key_options }}
    casemate_makes_key: true
  when: casemate_is_first

- name: Note where the rotation has stopped
  ansible.builtin.set_fact:
    casemate_rotation: "{{ casemate_rotation | casemate_rotation_after(hostvars[casemate_first].casemate_outcome) }}"
    casemate_renewed_distant: false

- name: Distribute the credentials
  ansible.builtin.import_tasks: credentials.yml
  when: casemate_rotation.has_outcome

- name: Renew the pool's hosts
  ansible.builtin.import_tasks: renew_hosts.yml
  when: casemate_rotation.renews_hosts

- name: Decide whether another round can help
  ansible.builtin.set_fact:
    casemate_is_stuck: "{{ casemate_rotation | casemate_rotation_is_stuck(casemate_steps | select('changed') | list != [] or casemate_renewed_distant) }}"
  vars:
    casemate_steps: >-
      {{ casemate_front_ends | map('extract', hostvars, 'casemate_distributed') | list
         + casemate_front_ends | map('extract', hostvars, 'casemate_renewed') | list
         + casemate_front_ends | map('extract', hostvars, 'casemate_relayed') | list + [casemate_named_recipient] }}
  when: casemate_is_first

# install.yml, which may be the remedy, refuses to run during a rotation.
- name: Record that no rotation has begun
  ansible.builtin.file:
    path: "{{ casemate_state }}/playbook-rotation"
    state: absent
  when: casemate_is_first and casemate_is_stuck and not casemate_rotation.has_begun and not casemate_found.is_rotating

- name: Stop for what only the operator can resolve
  ansible.builtin.fail:
    msg: "{{ casemate_outcome | casemate_rotation_stop_report }}"
  when: casemate_is_first and casemate_is_stuck

- name: Repeat
  ansible.builtin.include_tasks: rotation_round.yml
  when: not casemate_rotation.has_ended
