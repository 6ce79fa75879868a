#!/bin/bash
# Promise: the commands of the guide to static addresses print what it shows. When a node is switched off under a pod with a named address,
# the new pod answers there within 30 s of the eviction, with no command. Its Service follows, and a rollout works while the node is off.
# When the node returns, only the new pod has the address.
#
# ../owners.sh runs it on the cluster NAME.
set -euo pipefail
. "$(dirname "$0")/../env.sh"
GUIDE=$HARNESS/../../deploy/docs/addresses/static-addresses.md
ADDRESS=10.144.1.30 LIMIT_SECONDS=30
# What the guide leaves to its reader.
export APP=localhost/busybox:1 NODE=n1

fail() { echo "FAILED: $1" >&2; exit 1; }
blocks() { # LANGUAGE HEADING
  awk -v language="$1" -v heading="$2" 'sub(/^##+ /, "") { is_here = $0 == heading }
    sub(/^```/, "") { is_wanted = $0 == language; next } is_here && is_wanted' "$GUIDE"
}
# Pods' generated names differ from run to run, and with them the columns' widths.
normalise() { sed -E 's/-[a-z0-9]{6,10}-[a-z0-9]{5}\b/-GENERATED/g; s/ +/ /g'; }
guide() { # HEADING: runs the section's commands, whose output must end as the section shows
  local commands shown
  commands=$(blocks sh "$1")
  shown=$(blocks text "$1" | normalise)
  echo "## $1"
  bash -euo pipefail -c "${commands:?the guide has no commands under $1}" | tee "$STATE/guide.out"
  [[ $(normalise <"$STATE/guide.out") == *"$shown" ]] || fail "under \"$1\", the guide shows: $shown"
}

of_gateway_on() { kubectl get pods --selector app=gateway --field-selector "spec.nodeName=$1" --output json | jq --exit-status --raw-output ".items[0].metadata | $2"; }
evicted_at() { of_gateway_on "$NODE" '(.deletionTimestamp | fromdate) - .deletionGracePeriodSeconds'; }
# A caller logs each second the time and who answers at the address.
start_caller() { # NODE
  kubectl run "caller-$1" --image "$APP" --labels app=caller --overrides "{\"spec\": {\"nodeName\": \"$1\"}}" -- sh -c \
    "trap exit TERM; while sleep 1; do name=\$(timeout 1 wget -qO- http://$ADDRESS/) && echo \$(date +%s) \$name; done 2>/dev/null" >/dev/null
}
first_answer_at() { kubectl logs "caller-$1" | awk -v pod="$2" '$2 == pod && !seen++ { print $1 } END { exit !seen }'; } # NODE POD
who_answered() { kubectl logs "caller-$1" | cut -d' ' -f2 | uniq | xargs; }
service_leads_to() { # POD
  [ "$(kubectl exec caller-cp -- timeout 2 wget -qO- "http://$(kubectl get service gateway --output 'jsonpath={.spec.clusterIP}')/")" = "$1" ]
}
endpoints_are() { # POD
  [ "$(kubectl get endpointslices --selector kubernetes.io/service-name=gateway --output 'jsonpath={.items[*].endpoints[*].targetRef.name}')" = "$1" ]
}
has_address() { [[ $(on "$1" ip -all netns exec ip -brief address) == *" $ADDRESS/"* ]]; } # NODE

# All pods start on the node that will die.
kubectl cordon n2 >/dev/null
guide "A StatefulSet"
guide "A Deployment"
guide "A named address"
kubectl expose deployment gateway --port 80 >/dev/null
start_caller cp
kubectl uncordon n2 >/dev/null
old=$(of_gateway_on "$NODE" .name)
retry 60 first_answer_at cp "$old"
has_address "$NODE" || fail "negative control: the old pod's address is not seen on its node"

"$HARNESS/node.sh" off "$NODE"
retry $((EVICT_AFTER + 180)) evicted_at
retry 60 of_gateway_on n2 .name
new=$(of_gateway_on n2 .name)
retry 120 first_answer_at cp "$new" || fail "$(kubectl berth explain "default/$new")"
seconds=$(($(first_answer_at cp "$new") - $(evicted_at)))
echo "the new pod answered at $ADDRESS $seconds s after the eviction"
((seconds <= LIMIT_SECONDS)) || fail "that is over $LIMIT_SECONDS s"
guide "A dead node"
retry 30 endpoints_are "$new" || fail "the old pod is still an endpoint"
retry 30 service_leads_to "$new" || fail "the Service does not lead to the new pod"
[ "$(kubectl get pod "$old" --output 'jsonpath={.status.phase}')" = Running ] || fail "the old pod was deleted, or its phase has changed"
kubectl rollout restart deployment/gateway >/dev/null
kubectl wait --for=delete "pod/$new" --timeout=120s >/dev/null
kubectl rollout status deployment/gateway --timeout=120s >/dev/null
newest=$(of_gateway_on n2 .name)
retry 60 first_answer_at cp "$newest"
guide "A StatefulSet's pod"

"$HARNESS/node.sh" on "$NODE"
guide "The node returns"
start_caller "$NODE"
retry 180 first_answer_at "$NODE" "$newest"
[ "$(who_answered cp), $(who_answered "$NODE")" = "$old $new $newest, $newest" ] || fail "the old pod has answered again"
if has_address "$NODE"; then fail "a sandbox on $NODE has $ADDRESS too"; fi
kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=300s >/dev/null
retry 60 kubectl berth check || kubectl berth check

kubectl delete pods --selector app=caller >/dev/null
kubectl delete service gateway >/dev/null
guide "Clean up"
