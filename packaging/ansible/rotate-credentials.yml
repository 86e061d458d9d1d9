# Carries out all of `casemate-cloud rotate credentials` (docs/operate/ansible.md).

- name: Rotate the credentials
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: rotation
