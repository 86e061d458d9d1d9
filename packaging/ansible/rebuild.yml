# Rebuilds casemate_machine from its peers (docs/operate/runbook.md).

- name: Discard the machine's copy of the database
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: rebuild

- name: Install what is missing
  ansible.builtin.import_playbook: install.yml
