---
- name: Rewrite the files and reload, one node at a time
  hosts: all
  connection: local
  gather_facts: false
  serial: 1
  tasks:
    - name: Write the files
      ansible.builtin.copy:
        src: "{{ source }}/{{ item }}"
        dest: "{{ directory }}/{{ item }}"
        mode: "0600"
      loop: [denied.lst, routes.map, haproxy.cfg]
      notify: Reload
  handlers:
    # A node that is down returns within seconds.
    - name: Reload
      ansible.builtin.command:
        cmd: socat -t 60 - UNIX-CONNECT:{{ directory }}/master.sock,shut-none
        stdin: reload; quit
      register: reload
      until: "'Success=1' in reload.stdout"
      retries: 60
      delay: 1
      changed_when: true
