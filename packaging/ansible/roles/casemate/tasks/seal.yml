# Every binding is proved before a key is deleted, so a repeated run finishes an interrupted one.
- name: Run Tang for the other machines
  casemate_tang:
    state: "{{ 'rotated' if casemate_rotates_tang else 'served' }}"
    address: "{{ casemate_own_address }}:{{ casemate_tang_port }}"
    clients: "{{ casemate_present | reject('eq', inventory_hostname) | map('extract', hostvars) | map('casemate_address') | sort }}"
  register: casemate_tang
  when: casemate_serves_tang

- name: Seal the machine
  vars:
    casemate_peers: "{{ casemate_front_ends | intersect(casemate_present) | reject('eq', inventory_hostname) | sort | map('extract', hostvars) | list }}"
    casemate_peer_bindings: >-
      {{ casemate_peers | map('casemate_address') | map('regex_replace', '^(.+)$', 'http://\1:' ~ casemate_tang_port)
         | zip(casemate_peers | map(attribute='casemate_tang.thumbprint')) | map('join', '=') | list }}
  casemate_seal:
    state: bound
    bindings: "{{ casemate_peer_bindings if casemate_bindings == ['peers'] else casemate_bindings }}"
  register: casemate_sealed
  when: casemate_bindings != []

- name: Delete Tang's former keys
  casemate_tang:
    state: pruned
  when: casemate_serves_tang
