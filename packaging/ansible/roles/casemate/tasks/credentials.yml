- name: Read the credentials
  casemate_credentials:
  register: casemate_original
  no_log: true
  when: casemate_is_first

# Only these runs bring a recovery key. In any other, the operator's directory may have an outdated one.
# A front end can claim to be empty and supply a key of its own, so once the pool has hosts, the operator must have asked for such a run.
- name: Name the operator's recovery key on the hosts' machines
  vars:
    casemate_is_new_pool: "{{ casemate_holders | map('extract', hostvars, ['casemate_found', 'hosts']) is not any }}"
    casemate_is_restoring: "{{ casemate_restore | bool and (not casemate_found.credentials or casemate_found.is_restoring) }}"
  casemate_pool_key:
    state: kept
    recipient: >-
      {{ casemate_original.recovery_key | casemate_recipient(casemate_keys, casemate_key_form.recipient | default(''), casemate_restore | bool) }}
  delegate_to: "{{ item }}"
  loop: "{{ casemate_holders }}"
  register: casemate_named_recipient
  when:
    - casemate_is_first
    - casemate_is_new_pool or casemate_is_restoring or casemate_credentials_from != '' or casemate_rotation.has_begun | default(false)

- name: Give the credentials to the other machines
  casemate_credentials:
    content: "{{ hostvars[casemate_first].casemate_original.content }}"
  register: casemate_distributed
  when: casemate_is_front_end and not casemate_is_first
