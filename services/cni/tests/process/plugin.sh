#!/bin/sh
# A CNI plugin that records its calls beside itself, and fails while the file NAME.error is there.
printf '%s ' "${0##*/}" >>"${0%/*}/calls"
cat >"$0.$CNI_COMMAND"
if [ -e "$0.error" ]; then cat "$0.error"; exit 1; fi
[ "$CNI_COMMAND" != ADD ] || echo '{"ips": [{"version": "4", "address": "10.244.1.2/24"}]}'
