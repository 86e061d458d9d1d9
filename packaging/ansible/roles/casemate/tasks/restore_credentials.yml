# The pool's hosts need the credentials before the restore can place HSMs on them.
- name: Record that a restore has begun
  casemate_files:
    files:
      - path: "{{ casemate_state }}/playbook-restore"
        content: ""

- name: Take the credentials from the store
  block:
    - name: Extract the credentials
      ansible.builtin.include_tasks: with_keys.yml
      vars:
        casemate_command: backup extract-credentials /dev/shm/casemate-extracted {{ casemate_key_options }}

    - name: Put the credentials in place
      casemate_credentials:
        source: /dev/shm/casemate-extracted/credentials.json
        is_fips: "{{ casemate_fips }}"
  always:
    - name: Delete the extracted files
      ansible.builtin.file:
        path: /dev/shm/casemate-extracted
        state: absent
