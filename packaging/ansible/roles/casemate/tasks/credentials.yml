- name: Read the credentials
  casemate_credentials:
  register: casemate_original
  no_log: true
  when: casemate_is_first

- name: Give the credentials to the other machines
  casemate_credentials:
    content: "{{ hostvars[casemate_first].casemate_original.content }}"
  register: casemate_distributed
  when: casemate_is_front_end and not casemate_is_first
