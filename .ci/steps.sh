# shellcheck shell=bash
# Runs the steps of .ci/quick, .ci/run and .ci/slow, and summarizes them. The script defines the
# array `all_steps` and the function `perform NAME`. A step reports what it leaves out by printing
# "SKIPPED" and the reason. With CI=true it then fails, unless .ci/expected-skips has the reason.

suite=${0##*/}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# has NAME.log and NAME.result for each step
results=$target/ci/$suite

if [ "${CI:-}" = true ]; then
    # CI builds once, so incremental compilation and debug info only cost time
    export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0
    export CARGO_TERM_COLOR=never CARGO_TERM_PROGRESS_WHEN=never
fi

# Runs a command that exits with 3 if this machine lacks something.
or_skip() { # REASON COMMAND...
    local status=0
    "${@:2}" || status=$?
    [ "$status" -eq 3 ] || return "$status"
    echo "SKIPPED: $1" >&2
}

skips() { grep -ao '\bSKIPPED[: ].*' "$results/$1.log" | sort -u; } # NAME

# The end of a step's log, then the lines that name what failed. A panic gets its message.
failures() { # NAME
    tail -n 6 "$results/$1.log"
    head -n -6 "$results/$1.log" | sed '/panicked at .*:$/ { N; N; s/\n/ /g; }' |
        grep -aE -m 10 'FAILED|panicked at' | cut -c 1-600 || true
}

unexpected_skips() { # NAME
    skips "$1" | grep -vEf <(grep -vE '^(#|$)' .ci/expected-skips)
}

# Sets $outcome. Do not call it in a condition, where bash ignores `set -e`.
run_step() { # NAME
    local began=$SECONDS log=$results/$1.log status
    printf '\n== %s\n' "$1"
    : >"$log"
    set +e
    (
        # with tee, a process that the step leaves behind would block the next step
        step_pid=$BASHPID
        tail -n +1 -s 0.1 -f --pid="$step_pid" "$log" &
        exec >>"$log" 2>&1
        set -e
        perform "$1"
    ) | cat
    status=$?
    set -e
    outcome=passed
    [ -z "$(skips "$1")" ] || outcome=incomplete
    [ "$status" -eq 0 ] || outcome=FAILED
    if [ "${CI:-}" = true ] && unexpected_skips "$1"; then
        echo "CI must not skip these: provide what is missing, or list them in .ci/expected-skips"
        outcome=FAILED
    fi
    echo "$outcome $((SECONDS - began))" >"$results/$1.result"
    echo "-- $1: $outcome, $((SECONDS - began)) s"
}

# Fails if a step failed or did not run.
summarize() { # NAME...
    local name outcome seconds total=0 verdict
    local -A count=([passed]=0 [incomplete]=0 [FAILED]=0 [not-run]=0)
    printf '\n== summary\n'
    for name; do
        outcome=not-run seconds=0
        [ ! -e "$results/$name.result" ] || read -r outcome seconds <"$results/$name.result"
        printf '%-10s %5d s  %s\n' "$outcome" "$seconds" "$name"
        [ "$outcome" != incomplete ] || skips "$name" | sed 's/^/    /'
        [ "$outcome" != FAILED ] || failures "$name" | sed 's/^/    /'
        count[$outcome]=$((${count[$outcome]} + 1))
        total=$((total + seconds))
    done
    verdict="${count[passed]} passed, ${count[incomplete]} with skips, ${count[FAILED]} failed,"
    verdict+=" ${count[not-run]} not run"
    # shellcheck disable=SC2154
    [ "${count[passed]}" -ne $# ] || [ "$*" != "${all_steps[*]}" ] || verdict="everything passed"
    echo ".ci/$suite: $verdict in $((total / 60)) min $((total % 60)) s"
    [ $((${count[passed]} + ${count[incomplete]})) -eq $# ]
}

run_steps() { # stop|continue [--list | --summary | NAME...]: the first applies after a failure
    local after_failure=$1 name outcome
    shift
    case "$*" in
        --list) printf '%s\n' "${all_steps[@]}"; return ;;
        --summary) summarize "${all_steps[@]}"; return ;;
        "") set -- "${all_steps[@]}" ;;
    esac
    for name; do
        [[ $name == *" "* || " ${all_steps[*]} " != *" $name "* ]] || continue
        echo "unknown step $name, expected one of: ${all_steps[*]}" >&2
        return 2
    done
    mkdir -p "$results"
    for name; do rm -f "$results/$name.result"; done
    trap 'exit 130' INT
    for name; do
        run_step "$name"
        [ "$outcome" != FAILED ] || [ "$after_failure" = continue ] || break
    done
    summarize "$@"
}
