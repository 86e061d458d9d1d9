# Continues from the survivors and the backup store after the loss of most machines (docs/operate/runbook.md).

- name: Check that a recovery is needed
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: recovery_start

- name: Install the new machines, and recover
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: main

- name: Serve again
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: recovery_end
      when: casemate_is_front_end
