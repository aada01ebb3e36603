# Helpers that install Python packages into the virtual environment in $bin.

PINS=.ci/constraints.txt
PINNED_PYTHON=3.15 # another version can require other packages, or lack a pinned release

# Unlike options, the variables also reach the pip that installs a build backend, and the commands
# that stages take from the manual. pip splits them at spaces, which a URL does not contain.
PIP_CONSTRAINT=$(python3 -c 'import pathlib, sys; print(pathlib.Path(sys.argv[1]).resolve().as_uri())' $PINS)
export PIP_CONSTRAINT PIP_BUILD_CONSTRAINT=$PIP_CONSTRAINT

# unpinned COMMAND...: run a command whose installations ignore the pins.
unpinned() { PIP_CONSTRAINT='' PIP_BUILD_CONSTRAINT='' "$@"; }

# create_venv [PYTHON]
create_venv() {
    local create=("${1:-python3}" -m venv "${bin%/bin}")
    "${create[@]}" || { apt_install python3-venv; "${create[@]}"; }
}

# The tests import few of the installed modules, so compiling them all would waste time.
pip_install() { "$bin/python" -m pip install --no-compile --quiet --disable-pip-version-check "$@"; }

install_ruff() {
    once create_venv
    pip_install ruff
}

# install_group NAME: install a dependency group of pyproject.toml.
install_group() {
    python3 -c "import sys; sys.exit(sys.version_info < (${PINNED_PYTHON/./, }))" ||
        { echo "$PINS requires Python $PINNED_PYTHON or later as python3" >&2; exit 1; }
    once create_venv
    once pip_install 'pip>=25.1' # for --group
    once pip_install --group "$1"
}

install_dev() { install_group dev; }

install_agents() {
    install_dev
    install_group agents
}

# Print the installed packages that have no pin, or another version than their pin.
list_unpinned() {
    local installed
    installed=$("$bin/python" -m pip freeze --disable-pip-version-check) || return
    grep -vxFf $PINS <<< "$installed" || [ $? -eq 1 ]
}

# Fail if a package was installed without a pin, as happens after an addition to pyproject.toml.
check_pins() {
    local packages
    [ "$(version_of "$bin/python")" = $PINNED_PYTHON ] || return 0
    packages=$(list_unpinned)
    [ -z "$packages" ] || { echo "$PINS lacks these packages; run .ci/pin:" $packages >&2; return 1; }
}
