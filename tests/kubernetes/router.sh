#!/bin/bash
# router.sh bird|frr <CONFIGURATION starts a routing daemon on the nodes' router. router.sh stop ends it, and so does down.sh.
set -euo pipefail
. "$(dirname "$0")/env.sh"
folder=$STATE/router

# The process' command line has the folder, unless its id was reused.
has_ended() { ! grep -qsaF "$folder" "/proc/$1/cmdline"; }
for file in "$folder"/*.pid; do
  pid=$(cat "$file" 2>/dev/null) || continue
  has_ended "$pid" || { kill -KILL "$pid"; retry 60 has_ended "$pid"; }
done
rm -rf "$folder"

configure() { mkdir "$folder"; cat >"$folder/config"; }
start_frr() { # DAEMON CONFIGURATION
  outside "/usr/lib/frr/$1" --daemon --config_file "$2" --pid_file "$folder/$1.pid" --socket "$folder/zserv" \
    --vty_socket "$folder" --vty_port 0 --log "file:$folder/$1.log" >>"$folder/output" 2>&1
}

case ${1:-} in
  bird) configure; outside bird -c "$folder/config" -s "$folder/bird.ctl" -P "$folder/bird.pid" ;;
  frr) configure; chown -R frr "$folder"; start_frr zebra /dev/null; start_frr bgpd "$folder/config" ;;
  stop) ;;
  *) echo "usage: router.sh bird|frr|stop" >&2; exit 2 ;;
esac
