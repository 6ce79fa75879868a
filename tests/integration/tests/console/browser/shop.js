// A web shop's flows, with cycles, pools, probes, DNS and every verdict. Each line is a caller and what it calls.
const SMALL = `ingress-nginx/controller frontend:8080
  frontend ads:9555 cart:7070+ catalog:3550+ checkout:5050 currency:7000 recommendations:8080 shipping:50051 db:5432=denied
  checkout cart:7070 catalog:3550 currency:7000 email:8080=unknown payment:50051 shipping:50051 db:5432+
  recommendations catalog:3550
  cart redis:6379+
  catalog db:5432+
  db db:5432+
  payment 203.0.113.9:443 checkout:5051
  email 198.51.100.25:587=audited
  ads kube-system/coredns:53=denied
  batch/report db:5432=denied`;
const LARGE = `${SMALL}
  ingress-nginx/controller mobile-api:8080 admin:8443
  mobile-api auth:9000 cart:7070 search:8080 orders:8080 reviews:8080 wishlist:8080
  frontend auth:9000 search:8080 reviews:8080 images:80
  admin auth:9000 orders:8080 inventory:8080 returns:8080 users-db:5432=denied
  auth users:8080 sessions:6379+
  users users-db:5432+
  search elasticsearch:9200+
  indexer elasticsearch:9200 kafka:9092+ catalog:3550
  checkout orders:8080 tax:8080 coupons:8080
  orders orders-db:5432+ kafka:9092+ inventory:8080
  inventory warehouse-connector-europe:8443
  warehouse-connector-europe orders:8080
  payment fraud:8080
  fraud features:6566
  reviews mongo:27017+
  wishlist mongo:27017+
  images minio:9000
  invoices kafka:9092+ minio:9000
  notifier kafka:9092+ email:8080
  returns orders:8080 labels:8080
  kafka zookeeper:2181+ kafka:9093+
  monitoring/prometheus frontend:9090 checkout:9090 orders:9090 kafka:9404 auth:9090 payment:9090=denied`;

function end(name) {
  if (/^\d/.test(name)) return { kind: "outside", address: name };
  const [workload, namespace = "shop"] = name.split("/").reverse();
  return { kind: "pod", namespace, workload };
}

// A plus marks a pool whose connections began before the period.
function flow(source, called) {
  const [, name, port, pool, verdict = "allowed"] = /(.+):(\d+)(\+)?(?:=(.+))?/.exec(called);
  const counts = pool ? { calls: "0", open: "20" } : { calls: "140", open: "0" };
  return { source, destination: end(name), protocol: "TCP", port: +port, verdict, last_wall_ms: Date.now(), ...counts };
}

function flowsOf(text) {
  const lines = text.split("\n").map((line) => line.trim().split(" "));
  const flows = lines.flatMap(([caller, ...called]) => called.map((one) => flow(end(caller), one)));
  const own = flows.flatMap((one) => [one.source, one.destination]).filter(({ namespace }) => namespace === "shop");
  const node = { kind: "node", node: "worker-1", address: "192.168.0.1" };
  const routine = (name) => [flow(node, `${name}:8081`), flow(end(name), "kube-system/coredns:53")];
  return [...flows, ...[...new Set(own.map(({ workload }) => workload))].flatMap(routine)];
}

export const SHOPS = { 12: flowsOf(SMALL), 40: flowsOf(LARGE) };
