---
# Runs on the coordinator. An error ends the play, so the remaining nodes keep their version.
- name: Upgrade the node
  delegate_to: "{{ lb_node }}"
  block:
    # This precedes the installation, because any later reload or restart would use the new binary.
    - name: Validate the configuration with the new version on {{ lb_node }}
      ansible.builtin.shell: |
        set -e
        unpacked=$(mktemp --directory /var/cache/lb.XXXXXX)
        trap 'rm -r "$unpacked"' EXIT
        dpkg-deb --extract /var/cache/lb.deb "$unpacked"
        "$unpacked/usr/sbin/lb" -c -f /etc/haproxy/haproxy.cfg
      changed_when: false

    - name: Wait until the other nodes can take over
      ansible.builtin.import_tasks: healthy.yml

    - name: Install the package on {{ lb_node }}
      ansible.builtin.apt:
        deb: /var/cache/lb.deb
        allow_downgrade: true
        install_recommends: false

    # The new worker takes over what only this node has in memory, and shares it with the other nodes.
    - name: Reload {{ lb_node }}
      ansible.builtin.systemd_service:
        name: lb
        state: reloaded

    - name: Wait until the new worker has rejoined
      ansible.builtin.import_tasks: healthy.yml

    # A node hands over its VIPs and drains its connections before it stops.
    - name: Restart {{ lb_node }}
      ansible.builtin.systemd_service:
        name: lb
        state: restarted

    - name: Wait until the node has rejoined
      ansible.builtin.import_tasks: healthy.yml
