# Gives the pool key to the hosts' machines that lack it, and notes whether pool_key_change.yml must replace it.
- name: Decide on the pool key
  vars:
    casemate_surveys: "{{ dict(casemate_present | zip(casemate_present | map('extract', hostvars, 'casemate_found'))) }}"
  ansible.builtin.set_fact:
    casemate_key_plan: "{{ casemate_holders | casemate_pool_key_plan(casemate_surveys, casemate_rebuilt) }}"

- name: Read the pool key, or generate the first
  casemate_pool_key:
    state: "{{ 'generated' if casemate_key_plan.is_new else 'read' }}"
  register: casemate_offered_key
  no_log: true
  when: inventory_hostname == casemate_key_plan.source and casemate_key_plan.takers | length > 0

- name: Give it to the hosts' machines
  casemate_pool_key:
    state: kept
    content: "{{ hostvars[casemate_key_plan.source].casemate_offered_key.content if inventory_hostname in casemate_key_plan.takers else '' }}"
    recipient: >-
      {{ casemate_key_plan.recipient if (casemate_found.recipient == '' or inventory_hostname == casemate_rebuilt) and not casemate_has_rotated else '' }}
    is_exposed: "{{ casemate_key_plan.source != '' and (casemate_key_plan.is_exposed or casemate_has_rotated) }}"
  when: inventory_hostname in casemate_holders

- name: Take it from a machine that no longer runs HSMs
  casemate_pool_key:
    state: absent
  when: inventory_hostname not in casemate_holders and (casemate_found.pool_key != '' or casemate_found.hosts | length > 0)

- name: Note its fingerprint
  ansible.builtin.set_fact:
    casemate_fingerprint: >-
      {{ hostvars[casemate_key_plan.source].casemate_offered_key.fingerprint if casemate_key_plan.is_new
         else hostvars[casemate_key_plan.source].casemate_found.pool_key if casemate_key_plan.source else '' }}
