# Helpers for the stages of .ci/run that start temporary servers on the loopback interface.

# check_store SERVER: run the contract tests and the experiment on postgres, etcd3 or mixed.
check_store() {
    local store=(--store "leasekit.${1%3}") on=("$bin/python" -m tools.servers "$1" -- "$bin/python")
    heading "$1: contract tests and experiment"
    "${on[@]}" test_leases.py "${store[@]}"
    "${on[@]}" run_experiment.py "${store[@]}" --check results.json --quiet
}

# soak_store SERVER: compare random sequences of calls with the oracle, and replay a schedule.
soak_store() {
    local store=(--store "leasekit.${1%3}") on=("$bin/python" -m tools.servers "$1" -- "$bin/python")
    heading "$1: random sequences"
    "${on[@]}" test_leases.py "${store[@]}" --soak 10
    "${on[@]}" run_experiment.py "${store[@]}" --explain fenced window
}

# Run the queue, effects and a switchover with the oldest psycopg that pyproject.toml allows.
check_oldest_psycopg() {
    local version
    version=$(sed -n 's/^postgres = .*>=\([0-9.]*\).*/\1/p' pyproject.toml)
    heading "postgres: psycopg $version"
    unpinned pip_install --no-deps --target "$work/psycopg" "psycopg==$version" "psycopg-binary==$version"
    printf 'tests.integration.postgres.%s\n' test_prepared test_replication.RetryTest test_switchover.SwitchoverTest |
        PYTHONPATH="$work/psycopg" PSYCOPG_IMPL=binary run_modules "$bin/python"
}

# integration_modules DIRECTORY...: print the test modules in these directories of tests/integration/.
integration_modules() {
    local directory
    for directory; do
        basename -s .py "tests/integration/$directory"/test_*.py | sed "s/^/tests.integration.$directory./"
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
