# shellcheck shell=bash disable=SC2016,SC2154
# After the switch, whatever addresses haproxy.service reaches lb, until lb is disabled.
site=http://10.0.0.2:8000
fresh_machines lb2

pid_of() { on lb2 systemctl show --value --property=MainPID "$1"; }
is() { [ "$(on lb2 systemctl is-active "$1")" = "$2" ]; }
lb_serves() { is lb active && is haproxy active && [ "$(pid_of haproxy)" = 0 ] && get "$site"; }
haproxy_serves() { is lb inactive && on lb2 test "/proc/$(pid_of haproxy)/exe" -ef /usr/sbin/haproxy && get "$site"; }
both_are_stopped() { is lb inactive && is haproxy inactive && fails get "$site"; }
# keeps_lb COMMAND...: checks that COMMAND succeeds, and that the same lb serves afterwards.
keeps_lb() {
    local pid
    pid=$(pid_of lb)
    "$@" && within 10 lb_serves && [ "$(pid_of lb)" = "$pid" ]
}
# restarts_lb COMMAND...: checks that COMMAND succeeds, and that another lb serves afterwards.
restarts_lb() {
    local pid
    pid=$(pid_of lb)
    "$@" && within 10 lb_serves && [ "$(pid_of lb)" != "$pid" ]
}
# applies_edit COMMAND...: checks that COMMAND loads an edited file.
applies_edit() {
    local text=edit-$SRANDOM
    on lb2 sed -i "s/string .*/string $text/" "$config" && "$@" && get "$site" | grep -x "$text"
}
# unnoticed SCRIPT: runs a script under load.
unnoticed() { keeps_lb no_request_fails shell lb2 "$1"; }
# from_manual HEADING: runs the first block of commands after a heading.
from_manual() { shell lb2 "$(manual from-haproxy.md "^#+ $1" | sed '1,/^```sh/d')"; }

# play MODULE ARGUMENTS: runs an Ansible task on the machine.
play() {
    printf '#!/bin/sh\nexec nsenter --target %s --all env -i PATH=/usr/sbin:/usr/bin python3 - <"$1"\n' "$(init_of lb2)" \
        >"$scratch/python"
    chmod +x "$scratch/python"
    ANSIBLE_HOME=$scratch/ansible ANSIBLE_REMOTE_TMP=$scratch/ansible ansible localhost --module-name "$1" --args "$2" \
        --extra-vars "ansible_python_interpreter=$scratch/python ansible_service_mgr=systemd" 2>&1 | cat
    return "${PIPESTATUS[0]}"
}

must "HAProxy and lb are installed" shell lb2 "apt-get install -y haproxy /packages/lb_*.deb"
printf 'frontend site\n bind :8000\n http-request return content-type text/plain string first\n' |
    on lb2 tee -a "$config" >/dev/null
put lb2 /etc/systemd/system/haproxy.service.d/override.conf <<'END'
[Service]
ExecStart=
ExecStart=/usr/sbin/haproxy -Ws -f $CONFIG -p $PIDFILE $EXTRAOPTS
END
put lb2 /etc/systemd/system/dependant.service <<'END'
[Unit]
Requires=haproxy.service
After=haproxy.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=curl --fail http://127.0.0.1:8000/
[Install]
WantedBy=multi-user.target
END
must "HAProxy serves the site" shell lb2 "systemctl daemon-reload; systemctl restart haproxy"
must "the manual's switch fails no request" no_request_fails from_manual "Switch the service"
try "  both names are active" within 10 lb_serves

try "systemctl reload" keeps_lb no_request_fails applies_edit on lb2 systemctl reload haproxy
try "systemctl reload-or-restart" keeps_lb applies_edit on lb2 systemctl reload-or-restart haproxy
try "service reload" keeps_lb applies_edit on lb2 service haproxy reload
try "the init script's reload" keeps_lb applies_edit on lb2 /etc/init.d/haproxy reload
on lb2 sed -i '$a nonsense' "$config"
try "an invalid file fails the reload" keeps_lb fails on lb2 systemctl reload haproxy
on lb2 sed -i '$d' "$config"
try "systemctl start" keeps_lb on lb2 systemctl start haproxy
try "systemctl restart" restarts_lb on lb2 systemctl restart haproxy
try "lb-bridge systemctl restart" restarts_lb no_request_fails on lb2 lb-bridge systemctl restart haproxy
try "lb restarts after a crash" restarts_lb shell lb2 "kill -KILL $(pid_of lb); sleep 1"
for unit in haproxy lb; do
    on lb2 systemctl reset-failed
    on lb2 systemctl stop $unit
    try "stopping $unit stops both" within 10 both_are_stopped
    try "starting $unit starts both" restarts_lb on lb2 systemctl start $unit
done
try "logrotate" keeps_lb on lb2 logrotate --force /etc/logrotate.d/haproxy
try "Ansible starts and enables the service" keeps_lb play service "name=haproxy state=started enabled=yes"
try "Ansible reloads it" keeps_lb applies_edit play systemd "name=haproxy state=reloaded enabled=yes daemon_reload=yes"
try "systemctl enable" keeps_lb on lb2 systemctl enable --now haproxy dependant
must "the machine reboots" reboot_container lb2
try "  lb serves the site" lb_serves
try "  a unit that requires haproxy has found the site up" is dependant active

try "the haproxy package is reinstalled" unnoticed "apt-get install -y --reinstall haproxy"
try "the haproxy package is purged" unnoticed "apt-get purge -y haproxy"
try "  the unit that requires it still runs" is dependant active
try "  a reload reaches lb" keeps_lb applies_edit on lb2 systemctl reload haproxy
try "  a restart reaches lb" restarts_lb on lb2 systemctl restart haproxy
try "  Ansible starts and enables the service" keeps_lb play service "name=haproxy state=started enabled=yes"
on lb2 systemctl --quiet disable --now dependant
try "dpkg replaces haproxy with lb-as-haproxy" unnoticed \
    "apt-get install -y -o Dpkg::Options::=--force-confold haproxy; dpkg --install /packages/lb-as-haproxy_*.deb"
try "the haproxy package is installed again" unnoticed "apt-get install -y -o Dpkg::Options::=--force-confold haproxy"

try "the manual's way back fails no request" no_request_fails from_manual "Go back"
try "  HAProxy serves the site" haproxy_serves
try "lb is enabled while HAProxy runs" on lb2 systemctl enable lb
try "  HAProxy still serves the site" haproxy_serves
try "  starting lb completes the switch" restarts_lb on lb2 systemctl start lb
try "a disabled lb restarts without HAProxy" restarts_lb shell lb2 "systemctl disable lb; systemctl restart lb"
try "once it has stopped, the name is HAProxy's" shell lb2 "systemctl stop lb; systemctl start haproxy"
try "  HAProxy serves the site" haproxy_serves

must "0.8 is installed" install_lb lb2 /lab/releases/0.8
must "0.8 replaces HAProxy" shell lb2 "systemctl disable --now haproxy; systemctl enable --now lb"
try "the upgrade stops nothing" keeps_lb no_request_fails install_lb lb2
try "  a reload reaches lb" keeps_lb applies_edit on lb2 systemctl reload haproxy
pid=$(pid_of lb)
try "a downgrade stops nothing" no_request_fails install_lb lb2 /lab/releases/0.8
try "  the same lb runs" [ "$(pid_of lb)" = "$pid" ]
try "  the forwarder has ended" is haproxy inactive
