# shellcheck shell=bash disable=SC2154
# The history of pushes on a single node.
net=127.50.$format
proxies=(1)
# shellcheck source=tests/suites/formats/pushes.sh
source "$here/pushes.sh"

reload() {
    kill -USR2 "${running[0]}"
}

create() {
    write_site "shared-config restricted"
    start
    write_history
}

start() {
    start_node 1
    await 200 /
}

facts() {
    history_facts
}
