- name: Check the other machines, if the front end will restart
  casemate_health:
    state: restartable
  when: casemate_found.credentials != ''

- name: Seal the credentials with the TPM
  ansible.builtin.command: casemate-cloud installation seal-credentials
  changed_when: true
  register: casemate_sealed
