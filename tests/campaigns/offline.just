# Check `lb explain`, `test`, `diff` and `lint` against real traffic.

set working-directory := "../.."

import "common.just"

_list:
    @just --list offline --unsorted

# Compare `lb explain` with a running lb on CORPUS/cases/*/haproxy.cfg and COUNT random configurations (needs root).
explain-corpus CORPUS COUNT="10000" SEED="0": _build
    unshare --net tests/suites/management/rehearsal/agreement target/release/lb corpus {{CORPUS}}
    tests/suites/management/rehearsal/agreement target/release/lb random {{COUNT}} {{SEED}}

# Check `lb explain`, `lb test` and `lb diff` against real traffic on COUNT generated configurations.
generated-configurations COUNT="2000" FIRST=`date +%s`: _build-unless-given
    tests/suites/management/rehearsal/agreement "${LB_PROGRAM:-target/release/lb}" random {{COUNT}} {{FIRST}}

# The files are CORPUS/cases/NAME/haproxy.cfg.
# Check `lb diff` on 200 mutations of real configurations, and time it on 10,000 rules (needs root).
diff-mutations CORPUS:
    LB_CORPUS={{absolute_path(CORPUS)}} {{measured}} management::diff::

# Replay the findings of `lb lint` in CORPUS/cases/NAME/haproxy.cfg on a running HAProxy (needs root).
confirm-lint CORPUS: _build
    unshare --net tests/suites/management/rehearsal/confirm target/release/lb target/oracle/bin/haproxy {{CORPUS}}
