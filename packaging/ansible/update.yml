# Installs Debian's updates and reboots, one machine at a time (docs/operate/ansible.md).

- name: Survey the machines
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: survey

- name: Update one machine at a time
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: update
