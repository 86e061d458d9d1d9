- name: Seal the credentials with the TPM
  ansible.builtin.command: casemate-cloud installation seal-credentials
  changed_when: true
  register: casemate_sealed
