#!/bin/bash
# image.sh FOLDER [TAG] >ARCHIVE: an image localhost/berth of the programs in this folder, in seconds even from a debug build.
# `cargo xtask dist` makes the real one, which is compressed and has the licences.
set -euo pipefail
. "$(dirname "$0")/env.sh"
programs=$(realpath "${1:?usage: image.sh FOLDER [TAG] >ARCHIVE}")
tag=${2:-$(sed -n 's/^appVersion: //p' "$HARNESS/../../deploy/chart/Chart.yaml")}
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

mkdir -p root/usr/{local/bin,sbin} root/{run,var}
# As in an image that is based on Debian.
ln -s /run root/var/run
add_program() {
  local source sources=()
  # Cargo lists a program's sources beside it. A folder without such lists may be another release's.
  # shellcheck disable=SC2162 # a backslash escapes a space in a path
  if [ -e "$programs/$1.d" ]; then read -a sources <"$programs/$1.d"; fi
  for source in "${sources[@]:1}"; do
    if [ "$source" -nt "$programs/$1" ]; then
      echo "$programs/$1 is older than $source; run \`cargo build --workspace --bins\`" >&2
      return 1
    fi
  done
  strip -o "root/usr/local/bin/$1" "$programs/$1"
}
in_parallel "berthd berthctl berth-agent berth-cni berth-operator" add_program
cp /usr/sbin/{iptables-legacy,ip6tables-legacy} root/usr/sbin/
cp --recursive --parents /usr/lib/*/xtables root/
# ldd fails for a static program.
{ ldd root/usr/{local/bin,sbin,lib/*/xtables}/* || true; } | grep -o '[[:space:]]/[^ ]*' | sort -u | xargs cp --dereference --parents --target-directory root
pack_image root "localhost/berth:$tag" '["berthd"]'
