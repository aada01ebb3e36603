# Helpers for the stages of .ci/run.

source .ci/skip.sh

work=$(mktemp -d)
idle_pid=
trap '[ -z "$idle_pid" ] || kill "$idle_pid" 2> /dev/null || true; rm -rf "$work"' EXIT
bin="$work/venv/bin"
unset PYTHONDONTWRITEBYTECODE # or each of the tests' processes would compile the project again

heading() { printf '\n==== %s s: %s\n' "$SECONDS" "$*"; }

has() { command -v "$1" > /dev/null; }

# once COMMAND...: run a command, unless it has already run with the virtual environment in $bin.
declare -A finished
once() {
    [ -z "${finished[$bin $*]:-}" ] || return 0
    "$@"
    finished[$bin $*]=yes
}

# in_idle_time COMMAND...: run a check beside the later stages, at the lowest priority.
in_idle_time() {
    finish_idle_check
    nice -n 19 "$@" &> "$work/idle.log" &
    idle_pid=$! idle_command=$*
}

# Wait for that check, print its output and return its exit status.
finish_idle_check() {
    local status=0
    [ -n "$idle_pid" ] || return 0
    heading "${idle_command#"$bin/"}"
    wait "$idle_pid" || status=$?
    idle_pid=
    cat "$work/idle.log"
    return $status
}

# code_blocks LANGUAGE FILE: print a Markdown file's fenced blocks in one language.
code_blocks() { awk -v start='```'"$1" '$0 == start { on = 1; next } /^```$/ { on = 0 } on' "$2"; }

# Run a negative control, which must exit with status 1.
must_fail() {
    local status=0
    "$@" || status=$?
    [ $status -eq 1 ] || { echo "expected exit status 1, got $status: $*" >&2; return 1; }
}

apt_install() {
    apt-get update -qq &&
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" > /dev/null
}

# conda_install PREFIX ARGUMENT...
conda_install() { micromamba create --quiet --yes -c conda-forge --prefix "$@" >&2; }

# conda_lacks PACKAGE VERSION [OPTION...]: succeed only if conda-forge's index lists the package,
# but not that version. A missing micromamba or an unreachable index proves nothing.
conda_lacks() {
    micromamba search --json -c conda-forge "${@:3}" "$1" | python3 -c 'import json, sys
versions = [package["version"] for package in json.load(sys.stdin)["result"]["pkgs"]]
sys.exit(not versions or any(f"{each}.".startswith(f"{sys.argv[1]}.") for each in versions))' "$2" 2> /dev/null
}

install_postgres() {
    has initdb || ls /usr/lib/postgresql/*/bin/initdb &> /dev/null || apt_install postgresql || return
    PATH="$PATH:/usr/sbin" has pgbouncer || apt_install pgbouncer
}

install_etcd() { { has etcd && has etcdctl; } || apt_install etcd-server etcd-client; }

# Print a Python's version, such as 3.15 or 3.15t; print nothing if it is missing or lacks sqlite3.
version_of() {
    "$1" -c 'import sqlite3, sys; print("%d.%d" % sys.version_info[:2] + sys.abiflags)' 2> /dev/null || true
}

# Print the path of a Python version, installed from conda-forge if needed. Print nothing if that
# would need micromamba and it is missing.
find_python() {
    local python prefix="$work/python$1" package="python=$1"
    for python in "$prefix/bin/python" python3 "python$1" "${PYENV_ROOT:-$HOME/.pyenv}/versions/${1%t}"*/bin/python3; do
        if [ "$(version_of "$python")" = "$1" ]; then
            "$python" -c 'import sys; print(sys.executable)'
            return
        fi
    done
    has micromamba || return 0
    [[ $1 != *t ]] || package="python-freethreading=${1%t}"
    if conda_install "$prefix" "$package"; then echo "$prefix/bin/python"; fi
}
