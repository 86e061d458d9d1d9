- name: Seal the credentials with the TPM
  ansible.builtin.command: casemate-cloud seal-credentials --config /etc/casemate/cloud.toml
  changed_when: true
  register: casemate_sealed
