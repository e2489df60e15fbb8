# shellcheck shell=bash
# Functions that the test scripts share: timed steps, named checks, and installing system packages.

# Lets rustc's allocator use huge pages and reuse freed memory. Page faults are slow in a virtual machine.
export MALLOC_CONF=${MALLOC_CONF:-thp:always,metadata_thp:always,dirty_decay_ms:-1}

step_times=()

minutes() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

# step NAME COMMAND..: runs the command and prints how long it took. With `set -e`, a failure ends the script.
step() {
  local name=$1 began=$SECONDS
  shift
  printf '\n== %s\n' "$name"
  "$@"
  step_times+=("$(printf '%7s  %s' "$(minutes $((SECONDS - began)))" "$name")")
  printf '== %s took %s\n' "$name" "$(minutes $((SECONDS - began)))"
}

# Prints the time of every step so far.
summary() {
  printf '\n== times of %s\n' "$1"
  printf '%s\n' "${step_times[@]}"
  printf '%7s  total\n' "$(minutes "$SECONDS")"
}

# Exits unless each argument NAME has a function check_NAME.
require_checks() {
  local check
  for check; do
    declare -F "check_$check" >/dev/null || { echo "$0: no check is named '$check'; see the end of this file" >&2; exit 2; }
  done
}

# Runs a check up to its first failing command, and sets check_status. Do not call it in a condition: `set -e` does
# not apply there.
try_check() {
  set +e
  (set -e; "check_$1")
  # shellcheck disable=SC2034 # The caller reads it.
  check_status=$?
  set -e
}

# recall CHECK LOG: repeats why a check failed, because a CI service may keep only the end of the output.
recall() {
  printf '\n== %s failed\n' "$1"
  { sed -n '/^failures:$/,/^test result/p' "$2" | tail -n 100; tail -n 20 "$2"; grep '^error\|FAILED' "$2" || true; } |
    cut -c 1-400
}

# Type checks have their own folder, because cargo locks it while the tests are built. They never run the C code.
only_type_checks() { export CARGO_TARGET_DIR=$PWD/target/lint CFLAGS=-O0; }

# Runs a shell command as root, through sudo if necessary. If that fails, prints the command and exits.
as_root() {
  if [ "$(id -u)" = 0 ]; then
    sh -c "$1" && return
  elif command -v sudo >/dev/null; then
    sudo sh -c "$1" && return
  fi
  printf '\nCould not install what the tests need. Run this as root, then try again:\n\n    %s\n\n' "$1" >&2
  echo 'On a system without apt-get, install the same programs with its package manager.' >&2
  exit 1
}

missing=()

# need PROGRAM PACKAGE..: notes the Debian packages for install_missing, unless the program is installed.
need() { command -v "$1" >/dev/null || missing+=("${@:2}"); }

install_missing() {
  [ ${#missing[@]} -gt 0 ] || return 0
  local install="DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends ${missing[*]}"
  # Checks run in parallel, and a second apt-get would fail instead of waiting.
  as_root "flock --close /var/lib/apt sh -c 'apt-get update -q && $install'"
  missing=()
}

# from_conda FOLDER PACKAGE..: installs packages of conda-forge without their dependencies.
from_conda() { micromamba create --quiet --yes --override-channels --channel conda-forge --no-deps --prefix "$@"; }

# Unpacks promtool into target/tools. It is not installed, because its package may start a Prometheus server.
unpack_promtool() (
  if command -v promtool >/dev/null || [ -x target/tools/usr/bin/promtool ]; then return; fi
  echo 'Fetching promtool from the package prometheus. Any promtool on the PATH would do as well.'
  download() { apt-get download -q promtool 2>/dev/null || apt-get download -q prometheus; }
  mkdir -p target/tools
  cd target/tools || exit
  download || { as_root 'apt-get update -q' && download; }
  dpkg -x prom*.deb .
)

# Unpacks Debian's kubectl into target/tools, where it cannot conflict with another one. It is preferred to the one on
# the PATH, because some vendors' builds contact a cluster even to read local files.
unpack_kubectl() (
  [ ! -x target/tools/usr/bin/kubectl ] || return 0
  mkdir -p target/tools
  cd target/tools || exit
  download() { apt-get download -q kubernetes-client && dpkg -x kubernetes-client_*.deb .; }
  download || command -v kubectl >/dev/null || { as_root 'apt-get update -q' && download; }
  # From Debian 13 on, that package only points to this one.
  [ -x usr/bin/kubectl ] || command -v kubectl >/dev/null || { apt-get download -q kubectl && dpkg -x kubectl_*.deb .; }
)

# Installs kubernetes-validate into target/tools. It contains the schemas of Kubernetes, so it works offline.
install_kubernetes_validate() {
  [ ! -x target/tools/venv/bin/kubernetes-validate ] || return 0
  python3 -m venv target/tools/venv
  target/tools/venv/bin/pip install --quiet --disable-pip-version-check kubernetes-validate==1.37.0
}
