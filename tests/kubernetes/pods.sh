# shellcheck shell=bash
# Pods that ping each other while the servers lose data. Source it after testing.sh.

create_pod() { # NAME NODE [ARGUMENT-OF-KUBECTL-RUN...]
  kubectl run "$1" --image=localhost/busybox:1 --overrides="{\"spec\": {\"nodeName\": \"$2\", \"terminationGracePeriodSeconds\": 1}}" "${@:3}" >/dev/null
}
start_pod() { create_pod "$@" && kubectl wait --for=condition=Ready "pod/$1" --timeout="${PATIENCE}s" >/dev/null; }
address_of() { kubectl get pod "$1" --output 'jsonpath={.status.podIP}'; }

pings() { kubectl logs "$1" | sed -n 's/.* seq=\([0-9]*\) .*/\1/p' | sort -nu; }
has_more_pings() { (($(pings "$1" | wc -l) > $2)); }
check_pings() { # PINGER
  local answered
  retry 60 has_more_pings "$1" "$(pings "$1" | wc -l)" || fail "$1 gets no answer"
  answered=$(pings "$1")
  [ "$answered" = "$(seq 0 "$(tail -n 1 <<<"$answered")")" ] || fail "$1 lost pings"
  echo "        $1: $(wc -l <<<"$answered") pings so far, none lost"
}

# The ledger has each of these pods, with the address that it really has.
check_allocations() { # POD...
  local pod allocations
  allocations=$(berthctl allocation list)
  for pod; do
    grep -F "default/$pod " <<<"$allocations" | grep -qwF "$(address_of "$pod")" || fail "the ledger does not have $pod: $allocations"
  done
  berthctl recover status --output json | jq --exit-status '.strays == []' >/dev/null || fail "there are strays"
}
