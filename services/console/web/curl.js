// Writes the curl command for a call of the API, with this session's kind of credentials.
import { read } from "./api.js";

const POD = { cluster: "default", namespace: "default", pod: "web-0" };
const NETWORK = { cluster: "default", name: "berth" };
const firstSubnet = async () => (await read("Admin/ListVSwitches", { page_size: 1 })).vswitches[0];
const firstCidr = () => firstSubnet().then((subnet) => subnet.ipv4_cidr || subnet.ipv6_cidr);
const firstAddress = async () => (await firstCidr()).split("/")[0];

// The fields without which a read-only method refuses the call, by the method's name.
const EXAMPLES = {
  Capacity: () => ({ instance_type: "ecs.g7.4xlarge" }),
  ExplainPod: () => POD,
  GetAddressMap: async () => ({ vswitch: (await firstSubnet()).name }),
  GetPodPlacement: () => ({ network: NETWORK, pod: { namespace: POD.namespace, name: POD.pod } }),
  ListCallers: async () => ({ sightings: [{ address: await firstAddress() }] }),
  ListEarlyPods: () => ({ cluster: POD.cluster }),
  ListFormerHolders: () => ({ cluster: POD.cluster }),
  ListHolders: async () => ({ range: await firstCidr() }),
  ListMatches: () => ({ text: "web" }),
  ListNodeResources: () => ({ network: NETWORK }),
  MatchPod: () => POD,
  Trace: async () => ({ from: await firstAddress(), to: "192.0.2.1", port: "443" }),
  WhoHas: async () => ({ address: await firstAddress() }),
};

// Returns the name of an object that exists, for a method such as Admin/GetNode.
async function existingName(method) {
  const answer = await read(`${method.replace("/Get", "/List")}${method.endsWith("ch") ? "es" : "s"}`);
  const [{ name, cluster, namespace }] = Object.values(answer).find(Array.isArray);
  // A quota is named after its namespace.
  return { name: name ?? `${cluster}/${namespace}` };
}

// Returns the values that a method's fields start with. A change never names a real object, and is a dry run if it can.
export async function exampleOf(method, properties) {
  if ("dry_run" in properties) return { dry_run: true };
  try {
    if (method.includes("/Get") && "name" in properties) return await existingName(method);
    return (await EXAMPLES[method.split("/")[1]]?.()) ?? {};
  } catch {
    // The cluster has no such object yet, so the user must fill in the field.
    return {};
  }
}

// Converts typed text to the JSON value of a field. Invalid text stays a string, so the server names the mistake.
export function jsonValue(schema, text) {
  if (schema.type === "string") return text;
  if (schema.items?.type === "string" && !text.startsWith("[")) return text.split(/\s*,\s*/);
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

function credentials() {
  if (location.protocol === "https:")
    return ['--cacert "$BERTH_TLS_CA" --cert "$BERTH_TLS_CERT" --key "$BERTH_TLS_KEY"'];
  // A proxy could not reach `berthctl console`, and must not see its token.
  return localStorage.token ? ["--noproxy '*'", `-H ${quoted(`Authorization: Bearer ${localStorage.token}`)}`] : [];
}

export function credentialsNote() {
  if (location.protocol === "https:") return "The commands read your certificate from berthctl's variables.";
  return localStorage.token && "The commands contain your token. Keep it secret: it acts as you.";
}

export function curlCommand(path, fields) {
  const url = new URL(`.${path}`, location.href).href;
  const body = ["-H 'Content-Type: application/json'", `-d ${quoted(JSON.stringify(fields))}`];
  return ["curl -sSN", ...credentials(), ...body, quoted(url)].join(" ");
}
