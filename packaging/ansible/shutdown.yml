# Powers all machines off, so that any majority of them can start again (docs/operate/ansible.md).

- name: Shut down
  hosts: casemate
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the role's tasks
      ansible.builtin.import_role:
        name: casemate
        tasks_from: shutdown
