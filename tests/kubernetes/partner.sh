# shellcheck shell=bash
# What the two tests of the allowlist guide share: its commands, the nodes' router, and the host behind it.
# Headings are looked up in the guide and in the page on BGP, which configures the router.
ROUTER=${ROUTER:-BIRD}
ROUTER=${ROUTER^^}
[[ $ROUTER =~ ^(BIRD|FRR)$ ]] || { echo "set ROUTER to BIRD or FRR" >&2; exit 2; }
. "$(dirname "${BASH_SOURCE[0]}")/testing.sh"
cd "$HARNESS/../.." || exit

# What the guide leaves to its reader.
export APP=localhost/busybox:1 PASSWORD=mistyped NODE VSWITCH=default ADDRESS ADDRESS6
PARTNER4=192.0.2.10 PARTNER6=2001:db8:2::10
# Both ways run side by side, each in the namespace that is named after its vSwitch.
declare -A addresses
in_each_way() { local VSWITCH; for VSWITCH in office public; do read -r ADDRESS ADDRESS6 <<<"${addresses[$VSWITCH]}"; "$@"; done; }

partner() { nsenter --net="/run/netns/$NAME-partner" -- "$@"; }
nft() { partner nft "$@"; }
curl() { partner curl --noproxy '*' --max-time 10 "$@"; }
kubectl() {
  if [ "$1" = berth ]; then shift; berthctl "${@/#default\//$VSWITCH/}"; else outside kubectl --namespace "$VSWITCH" "$@"; fi
}
code_under() { # HEADING: prints the section's code, for a dual-stack cluster and the test's namespaces
  awk -v heading="$1" 'FNR == 1 { is_here = 0 } sub(/^##+ /, "") { is_here = $0 == heading } /^```/ { is_code = !is_code; next }
    is_here && is_code { sub(/# ipv6Cidr/, "ipv6Cidr"); sub(/namespaces: \[default/, "namespaces: [office, public"); print }' deploy/docs/outside/{allowlist,bgp}.md
}
guide() { # HEADING
  local commands
  commands=$(code_under "$1")
  eval "${commands:?the guide has no commands under $1}"
}

start_partner() {
  ip netns add "$NAME-partner"
  outside ip link add partner up type veth peer name eth0 netns "$NAME-partner"
  outside ip address add 192.0.2.1/24 dev partner
  outside ip address add 2001:db8:2::1/64 dev partner
  partner ip -batch - <<END
link set eth0 up
address add $PARTNER4/24 dev eth0
address add $PARTNER6/64 dev eth0 nodad
route add default via 192.0.2.1
route add default via 2001:db8:2::1
END
  mkdir "$STATE/www"
  echo partner >"$STATE/www/index.html"
  partner busybox httpd -p 8080 -h "$STATE/www"
}

# Neither its neighbour cache nor a session expires during the test, so only an announcement can turn it to another node.
# It also admits n3, which joins later.
start_router() {
  outside sysctl -q net.ipv{4,6}.neigh.lan.{base_reachable_time_ms=3600000,delay_first_probe_time=3600,gc_stale_time=3600}
  code_under "With $ROUTER" | sed 's/passive;/& hold time 3600;/; s/.*berth passive/&\n neighbor berth timers 60 3600/' |
    sed '/neighbor 198.51.100.12/{p;s/100.12/100.13/}' | "$HARNESS/router.sh" "${ROUTER,,}"
  kubectl patch bgppeer router --type merge --patch 'spec: {holdTime: 1h}' >/dev/null
}
call_partner() { kubectl exec "$1" -- timeout 4 wget -qO- "http://$2:8080/"; } # POD HOST
is_refused() { [[ $(call_partner "$@" 2>&1) == *"Connection refused"* ]]; }
admit() { nft flush ruleset; guide "Admit the address in the firewall"; }
await_rollout() { kubectl --namespace berth rollout status statefulset,deployment,daemonset --timeout=400s >/dev/null; }

install_on_lan() { # FOLDER [HELM-ARGUMENT...]
  start_cluster "$1"
  start_partner
  helm install berth deploy/chart --namespace berth --create-namespace --set 'defaultSubnet.cidr=10.144.0.0/16,defaultSubnet.ipv6Cidr=fd00:144::/64' \
    --set "network.cgroup=/$NAME-\$(NODE)" "${@:2}" >/dev/null
  kubectl wait --for=condition=Ready node --all --timeout=400s >/dev/null
  await_rollout
  retry "$PATIENCE" berthctl login
}
