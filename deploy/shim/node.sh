#!/bin/sh
# Runs in daemonset.yaml. Installs the shim on its node, and keeps the servers' endpoints in the CNI configuration.
set -eu
trap exit TERM
folder=/var/lib/example-shim
conflist=/etc/cni/net.d/10-example-shim.conflist

# A running shim loads its libraries late, so each version has a folder of its own.
version=$folder/$(sha256sum /shim/example-shim | cut -c 1-16)
if [ ! -d "$version" ]; then
    rm -rf "$folder/new"
    cp -a /shim "$folder/new"
    mv "$folder/new" "$version"
fi
ln -sf "$version/example-shim" /opt/cni/bin/example-shim

# The nodes share one link, and each answers ARP there for its own pods.
ip route replace "$SUBNET" dev "$UPLINK"
echo 1 >"/proc/sys/net/ipv4/conf/$UPLINK/proxy_arp"
echo 0 >"/proc/sys/net/ipv4/neigh/$UPLINK/proxy_delay"

print_conflist() {
    cat <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipMasq": true, "ipam": {
    "type": "example-shim", "node": "$NODE", "routes": [{"dst": "0.0.0.0/0"}],
    "endpoints": ["$(sed 's/,/", "/g' $folder/endpoints)"],
    "tls": {"ca": "$folder/ca.crt", "cert": "$folder/tls.crt", "key": "$folder/tls.key"}}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
}

while true; do
    if ! print_conflist | cmp -s - $conflist; then
        print_conflist >$conflist.new
        mv $conflist.new $conflist
    fi
    sleep 10 &
    wait
done
