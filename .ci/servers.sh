# Helpers for the stages of .ci/run that start temporary servers on the loopback interface.

# check_store SERVER: run the contract tests and the experiment on postgres, etcd3 or mixed.
check_store() {
    local store=(--store "examples/${1%3}_leases.py") on=("$bin/python" -m tools.servers "$1" -- "$bin/python")
    heading "$1: contract tests and experiment"
    "${on[@]}" test_leases.py "${store[@]}"
    "${on[@]}" run_experiment.py "${store[@]}" --check results.json --quiet
}

# soak_store SERVER: compare random sequences of calls with the oracle, and replay a schedule.
soak_store() {
    local store=(--store "examples/${1%3}_leases.py") on=("$bin/python" -m tools.servers "$1" -- "$bin/python")
    heading "$1: random sequences"
    "${on[@]}" test_leases.py "${store[@]}" --soak 10
    "${on[@]}" run_experiment.py "${store[@]}" --explain fenced window
}

# check_first_store SERVER: run the contract tests on the first release's store for postgres or etcd.
check_first_store() {
    if ! git show "7e46e8c:examples/$1_leases.py" > "$work/$1_leases.py"; then
        echo "skipped the first release's store for $1: the Git history is missing"
        return
    fi
    heading "$1: the first release's store with the current leases.py"
    "$bin/python" -m tools.servers "$1" -- "$bin/python" test_leases.py --store "$work/$1_leases.py"
}

# Run the queue, effects and a switchover with the oldest psycopg that pyproject.toml allows.
check_oldest_psycopg() {
    local version
    version=$(sed -n 's/^postgres = .*>=\([0-9.]*\).*/\1/p' pyproject.toml)
    heading "postgres: psycopg $version"
    pip_install --no-deps --target "$work/psycopg" "psycopg==$version"
    # It has no binary for Python 3.11 or later, so it uses the system's libpq.
    printf 'tests.integration.%s\n' test_server_prepared test_replication.RetryTest test_switchover.SwitchoverTest |
        PYTHONPATH="$work/psycopg" PSYCOPG_IMPL=python run_modules "$bin/python"
}

# integration_modules STAGE: print the modules of tests/integration/ that a stage runs.
integration_modules() {
    local file stage
    for file in tests/integration/test_*.py; do
        case $file in
            *_chaos.py | */test_effect_processes.py | */test_server_explore.py) stage=chaos ;;
            */test_uwsgi.py) stage=uwsgi ;;
            *) grep -q etcd "$file" && stage=etcd || stage=postgres ;;
        esac
        [ "$stage" != "$1" ] || echo "tests.integration.$(basename "$file" .py)"
    done
}

# run_modules COMMAND...: run `COMMAND -m unittest` for each module on standard input. Three run at
# a time, because they mostly wait. Their files go on a RAM disk if one has 4 GiB free.
run_modules() {
    if [ -z "${TMPDIR:-}" ] && [ -w /dev/shm ] && [ "$(df -k --output=avail /dev/shm | tail -n 1)" -gt 4194304 ]; then
        local -x TMPDIR=/dev/shm
    fi
    xargs -r -n 1 -P 3 bash -c '
        output=$("${@:1:$#-1}" -m unittest --verbose "${!#}" 2>&1) || { echo "$output"; exit 1; }
        echo "${!#}:" $(tail -n 3 <<< "$output")
        grep -o "\.\.\. skipped .*" <<< "$output" | sort | uniq -c' run_module "$@"
}
