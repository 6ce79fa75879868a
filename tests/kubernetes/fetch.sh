#!/bin/bash
# Unpacks containerd 2 and CoreDNS, unless they are there, and prints their folder. It installs nothing on this machine.
# containerd comes from Debian 14, by this machine's mirror or BERTH_TEST_MIRROR. CoreDNS comes from conda-forge.
set -euo pipefail
tools=$(realpath --canonicalize-missing "$(dirname "$0")/../../target/tools/long")
mkdir -p "$tools"
work=$(mktemp -d --tmpdir="$tools")
trap 'rm -r "$work"' EXIT
cd "$work"

# The version is not pinned, because Debian removes one when it publishes the next.
fetch_containerd() {
  local mirror=${BERTH_TEST_MIRROR:-$(apt-get indextargets 'Label: Debian' | awk '/^Repo-URI:/ && !seen++ {print $2}')}
  local apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=-
    -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD")
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:?run apt-get update, or set BERTH_TEST_MIRROR} forky main" >sources.list
  mkdir -p lists/partial
  "${apt[@]}" update || { echo "upgrade debian-archive-keyring, or set BERTH_TEST_MIRROR to a mirror of Debian that has forky"; exit 2; }
  "${apt[@]}" download containerd
  dpkg -x containerd_*.deb containerd
  mv containerd "$tools"
}

[ -d "$tools/containerd" ] || fetch_containerd >&2
[ -x "$tools/coredns/bin/coredns" ] ||
  micromamba create --yes --quiet --prefix "$tools/coredns" --override-channels --channel conda-forge --no-deps coredns=1.8.4 >&2
echo "$tools"
