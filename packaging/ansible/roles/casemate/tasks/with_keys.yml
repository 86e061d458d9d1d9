# Runs `casemate_command` among the operator's recovery keys, and registers `casemate_result`. No key stays on the machine.
- name: Use the recovery keys
  block:
    - name: Create a directory in memory
      ansible.builtin.file:
        path: "{{ casemate_lent }}"
        state: directory
        owner: root
        group: root
        mode: "0711"

    - name: Lend the recovery keys
      casemate_files:
        files:
          - path: "{{ casemate_lent }}/{{ item | basename }}"
            content: "{{ lookup('file', item, rstrip=false) }}"
            mode: "0600"
      loop: "{{ casemate_keys + casemate_signers }}"

    - name: Lend the passphrases, or the next public key
      casemate_files:
        files:
          - path: "{{ casemate_lent }}/{{ item.name }}"
            content: "{{ lookup('file', item.source, rstrip=false) }}"
            mode: "0600"
      loop: "{{ casemate_key_form | casemate_lent_files(casemate_makes_key | default(false)) }}"

    - name: Run casemate-cloud {{ casemate_command.split()[:2] | join(' ') }}
      ansible.builtin.command:
        # A task's `environment` would put the proxy's password into sudo's log.
        cmd: sh -ac '[ ! -e "$0" ] || . "$0"; exec "$@"' /etc/casemate/proxy.env timeout 6h casemate-cloud {{ casemate_command }}
        chdir: "{{ casemate_lent }}"
      register: casemate_result
      changed_when: true
      failed_when: not casemate_may_fail | default(false) and casemate_result.rc != 0
  always:
    - name: Collect the recovery keys
      ansible.builtin.import_tasks: collect_keys.yml
