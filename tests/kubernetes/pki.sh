# shellcheck shell=bash
# Certificates and kubeconfigs in $STATE/pki. Sourced.
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes)

# identity FILE SUBJECT [ALTERNATIVE-NAMES]: FILE.pem, FILE.key and FILE.conf
identity() (
  cd "$STATE/pki" || exit
  [ ! -e "$1.conf" ] || exit 0
  openssl req -x509 "${new_key[@]}" -keyout "$1.key" -out "$1.pem" -CA ca.pem -CAkey ca.key -days 365 -subj "$2" \
    -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth \
    ${3:+-addext "subjectAltName=$3"} 2>/dev/null
  cat >"$1.conf" <<END
apiVersion: v1
kind: Config
clusters: [{name: $NAME, cluster: {server: "https://$API:$API_PORT", certificate-authority-data: $(base64 -w0 ca.pem)}}]
users: [{name: $1, user: {client-certificate-data: $(base64 -w0 "$1.pem"), client-key-data: $(base64 -w0 "$1.key")}}]
contexts: [{name: $NAME, context: {cluster: $NAME, user: $1}}]
current-context: $NAME
END
)

cluster_identities() (
  cd "$STATE/pki" || exit
  [ ! -e ca.pem ] || exit 0
  openssl req -x509 "${new_key[@]}" -keyout ca.key -out ca.pem -days 365 -subj /CN=kubernetes 2>/dev/null
  openssl genrsa -out accounts.key 2048 2>/dev/null
  identity apiserver /O=system:masters/CN=kube-apiserver "IP:$API,IP:10.96.0.1,DNS:kubernetes.default.svc"
  identity admin /O=system:masters/CN=admin
  for part in controller-manager scheduler proxy; do identity "$part" "/CN=system:kube-$part"; done
)
