# Makes the disk of the lost casemate_machine useless, and does not contact that machine (docs/operate/runbook.md).

- name: Replace the keys that would unlock the disk
  hosts: casemate:!{{ casemate_machine | default('') or 'localhost' }}
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: revocation
