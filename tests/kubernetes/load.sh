#!/bin/bash
# load.sh ARCHIVE...: puts images on all nodes, also on those that are off or made later.
set -euo pipefail
. "$(dirname "$0")/env.sh"
for archive; do
  copy=$STATE/images/$(openssl sha256 -r "$archive" | cut -c1-16).tar
  gzip --decompress --force --stdout "$archive" >"$copy"
  for node in $(all_nodes); do
    is_on "$node" || continue
    on "$node" ctr --namespace k8s.io images import "$copy"
    on "$node" touch "/var/lib/containerd/${copy##*/}.loaded"
  done
done
