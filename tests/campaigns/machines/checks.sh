# shellcheck shell=bash
# Runs and counts checks. The caller sets `site` to a URL and `scratch` to a temporary directory.
: "${site:?}" "${scratch:?}"

said=$scratch/said # output of the last command
rate=${RATE:-50} # requests a second from each client
passed=0
failed=0
: >"$scratch/requests" # one line per request; a variable would not outlast a subshell

# try TEXT COMMAND...: checks that COMMAND succeeds, and reports the result as TEXT.
try() {
    local text=$1
    shift
    if "$@" >"$said" 2>&1 </dev/null; then
        passed=$((passed + 1))
        echo "PASS: $text"
    else
        failed=$((failed + 1))
        echo "FAIL: $text"
        tail -n 20 "$said" | sed 's/^/      /'
    fi
}

# must TEXT COMMAND...: runs `try`, and exits with 2 after a failure, because the remaining checks depend on COMMAND.
must() {
    local failed_before=$failed
    try "$@"
    [ "$failed" -eq "$failed_before" ] || exit 2
}

# no_request_fails COMMAND...: checks that COMMAND succeeds and that no request fails while it runs. Four
# clients send requests to $site continuously, two of them with keep-alive.
no_request_fails() {
    local clients=() more status=0 client
    rm -f "$scratch"/client.*
    for client in 1 2 3 4; do
        more=()
        [ "$client" -le 2 ] || more=(--header 'Connection: close')
        stdbuf -oL curl --noproxy '*' --silent --max-time 30 --rate "$rate/s" "${more[@]}" \
            --output /dev/null --write-out '%{http_code} %{errormsg}\n' \
            "$site/[1-100000000]" >"$scratch/client.$client" &
        clients+=($!)
    done
    for client in 1 2 3 4; do
        eventually [ -s "$scratch/client.$client" ] || status=1
    done
    "$@" || status=$?
    sleep 2
    # A request that hangs has not been reported yet.
    for client in 1 2 3 4; do
        eventually has_grown "$scratch/client.$client" "$(wc -l <"$scratch/client.$client")" || status=1
    done
    kill "${clients[@]}"
    wait "${clients[@]}"
    cat "$scratch"/client.* >>"$scratch/requests"
    grep -hv '^200 ' "$scratch"/client.* | sort | uniq -c && status=1
    return "$status"
}

# within SECONDS COMMAND...: retries COMMAND for at least SECONDS until it succeeds.
within() {
    local deadline=$((SECONDS + $1))
    shift
    while [ $SECONDS -le $deadline ]; do
        "$@" && return
        sleep 0.5
    done
    return 1
}

eventually() { within 60 "$@"; }
has_grown() { [ "$(wc -l <"$1")" -gt "$2" ]; }
fails() { ! "$@"; }

# summary NAME: prints the totals, and fails if a check has failed.
summary() {
    echo "$(wc -l <"$scratch/requests") requests under load"
    echo "$1: $passed passed, $failed failed"
    [ "$failed" -eq 0 ]
}
