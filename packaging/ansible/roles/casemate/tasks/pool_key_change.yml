# Gives a serving pool its first key or a new one, or finishes that. The first machine runs this for all.
- name: List the hosts that an interrupted run has left with another key
  casemate_hosts:
    state: listed
    addresses: "{{ casemate_absent_hosts }}"
    pool_key: "{{ casemate_fingerprint }}"
  register: casemate_unfinished

# Such hosts can keep a cluster from repairing itself, and so can a lost machine.
- name: Wait until every cluster is complete
  casemate_health:
    state: settled
  when: casemate_needs_pool_key and casemate_unfinished.stale | length == 0 and casemate_revoked == ''

- name: Check that no intruder is in a service cluster
  casemate_health:
    state: unchanged
    seconds: 90
  when: casemate_is_migration

- name: Make a new pool key
  when: casemate_needs_pool_key
  block:
    - name: Wait until the hosts answer
      casemate_health:
        state: restartable
        absent: "{{ casemate_absent_hosts }}"

    - name: Generate the key on a host's machine
      casemate_pool_key:
        state: generated
      delegate_to: "{{ casemate_present_holders[0] }}"
      register: casemate_new_key
      no_log: true

    - name: Give it to the hosts' machines
      casemate_pool_key:
        state: replaced
        content: "{{ casemate_new_key.content }}"
      delegate_to: "{{ item }}"
      loop: "{{ casemate_present_holders }}"

    - name: Note its fingerprint
      ansible.builtin.set_fact:
        casemate_fingerprint: "{{ casemate_new_key.fingerprint }}"

- name: List the hosts that do not run with the key
  casemate_hosts:
    state: listed
    addresses: "{{ casemate_absent_hosts }}"
    pool_key: "{{ casemate_fingerprint }}"
  register: casemate_listed

- name: Load the key on those hosts, one at a time
  ansible.builtin.include_tasks: pool_key_host.yml
  vars:
    casemate_host: "{{ casemate_pool | selectattr('address', 'eq', casemate_stale.address) | first }}"
  loop: "{{ casemate_listed.stale }}"
  loop_control:
    loop_var: casemate_stale

- name: Wait until the last member has rejoined
  casemate_health:
    state: restartable
    absent: "{{ casemate_absent_hosts }}"
    is_steady: true
  when: casemate_listed.stale | rejectattr('has_key') | list | length > 0

- name: Name the key on the front ends, one at a time
  ansible.builtin.include_tasks: pool_key_front_end.yml
  loop: "{{ casemate_front_ends | reject('eq', casemate_revoked) | list }}"
  loop_control:
    loop_var: casemate_peer
  when: casemate_needs_pool_key or not casemate_key_plan.is_named
