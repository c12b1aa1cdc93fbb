# shellcheck shell=bash
# The environment and conditions of the scripts that run inside a container.
export DEBIAN_FRONTEND=noninteractive PATH=/usr/sbin:/usr/bin:/sbin:/bin
site=http://127.0.0.1:8000
scratch=/tmp
# shellcheck source=tests/campaigns/machines/checks.sh
source /trial/checks.sh

is() { [ "$(systemctl is-active "$1")" = "$2" ]; }
answers() { [ "$(curl --silent --max-time 5 "${2:-http://127.0.0.1:8000/}")" = "$1" ]; }
main_pid() { systemctl show --property=MainPID --value "$1"; }
journal() { journalctl --no-pager --unit="$1" --priority="$2" | grep -F "$3"; }
