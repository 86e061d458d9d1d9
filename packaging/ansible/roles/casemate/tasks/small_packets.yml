- name: Write the kernel's settings for TCP
  casemate_files:
    files:
      - path: /etc/sysctl.d/60-casemate-small-packets.conf
        content: "{{ lookup('file', 'small-packets.conf', rstrip=false) }}"

# Every run applies them, because an earlier one may have stopped after it wrote the file.
- name: Apply those settings
  ansible.builtin.command: /lib/systemd/systemd-sysctl /etc/sysctl.d/60-casemate-small-packets.conf
  changed_when: false
