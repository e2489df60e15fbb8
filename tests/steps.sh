# shellcheck shell=bash
# Functions that tests/run, tests/release and .ci/run share: timed steps, and installing system packages.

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
  as_root "apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends ${missing[*]}"
  missing=()
}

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
