# shellcheck shell=bash
# Test pods, such as those that ping each other while the servers lose data. Source it after testing.sh.

create_pod() { # NAME NODE [ARGUMENT-OF-KUBECTL-RUN...]
  kubectl run "$1" --image=localhost/busybox:1 --overrides="{\"spec\": {\"nodeName\": \"$2\", \"terminationGracePeriodSeconds\": 1}}" "${@:3}" >/dev/null
}
start_pod() { create_pod "$@" && kubectl wait --for=condition=Ready "pod/$1" --timeout="${PATIENCE}s" >/dev/null; }
address_of() { kubectl get pod "$1" --output 'jsonpath={.status.podIP}'; }

# The pod runs the script with the machine's Python.
start_python() { # SCRIPT NAME NODE ARGUMENT...
  local folders
  folders=$(find /usr /lib /lib64 -maxdepth 0 -printf '%f\n' 2>/dev/null || true)
  jq --null-input --arg name "$2" --arg node "$3" --arg folders "$folders" --rawfile code "$1" '
    ($folders | split("\n")) as $folders | {
      apiVersion: "v1", kind: "Pod", metadata: {name: $name, labels: {app: $name}},
      spec: {
        nodeName: $node, restartPolicy: "Never", terminationGracePeriodSeconds: 1,
        volumes: $folders | map({name: ., hostPath: {path: "/\(.)"}}),
        containers: [{
          name: $name, image: "localhost/busybox:1", command: (["/usr/bin/python3", "-c", $code] + $ARGS.positional),
          volumeMounts: $folders | map({name: ., mountPath: "/\(.)", readOnly: true})
        }]
      }
    }' --args "${@:4}" | kubectl create --filename - >/dev/null
  kubectl wait --for=condition=Ready "pod/$2" --timeout="${PATIENCE}s" >/dev/null
}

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
