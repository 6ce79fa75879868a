// The OpenAPI document as a page.
import { request, session } from "./api.js";
import { credentialsNote, curlCommand, exampleOf, jsonValue } from "./curl.js";
import { h, say, section, table } from "./dom.js";

const nameOf = (schema) => (schema.items ?? schema).$ref?.split("/").pop();
const typeOf = (schema) =>
  schema.items
    ? `list of ${typeOf(schema.items)}`
    : (nameOf(schema) ?? schema.enum?.join(", ") ?? schema.format ?? schema.type);

// Its content is made when it is first opened, because messages nest.
function folded(summary, content) {
  const ontoggle = async ({ target }) => {
    if (target.children.length > 1) return;
    target.appendChild(h("div")).append(await content());
  };
  return h("details", { ontoggle }, h("summary", summary));
}

// Returns a method's curl command, and a function that makes the input for one of its fields. The command has only the
// fields that are filled in.
async function commandBuilder(path, properties) {
  const values = { ...(await exampleOf(path.replace("/api/berth.v1.", ""), properties)) };
  const command = h("pre", curlCommand(path, values));
  const input = ([name, schema]) => {
    const oninput = ({ target }) => {
      const text = target.value.trim();
      values[name] = text ? jsonValue(schema, text) : undefined;
      say(command, curlCommand(path, values));
    };
    const value = typeof values[name] === "string" ? values[name] : JSON.stringify(values[name]);
    return h("input", { "aria-label": name, value, oninput });
  };
  return { command, input };
}

export async function reference() {
  const { paths, components } = await request("openapi.json");
  const propertiesOf = (schema) => components.schemas[nameOf(schema)].properties;
  const fields = (title, schema, input) => {
    const type = (field) => (nameOf(field) ? folded(typeOf(field), () => fields("Field", field)) : typeOf(field));
    const columns = {
      [title]: ([name]) => h("code", name),
      ...(input && { Value: input }),
      Type: ([, field]) => type(field),
      Meaning: ([, field]) => field.description,
    };
    return table(columns, Object.entries(propertiesOf(schema)), `${title}: no fields.`);
  };
  const schemaOf = ({ content }) => Object.values(content)[0].schema;
  const details = async (path, { get, post }) => {
    const { command, input } = await commandBuilder(path, propertiesOf(schemaOf(post.requestBody)));
    return h(
      "div",
      h("p", post.description),
      !get && h("p.warn", "This command makes a change. Fill in the request's values before you run it."),
      command,
      fields("Request", schemaOf(post.requestBody), input),
      fields("Answer", schemaOf(post.responses[200])),
    );
  };
  const method = ([path, operations]) =>
    folded(h("code", `${operations.get ? "GET" : "POST"} ${path}`), () => details(path, operations));
  const about =
    "Every method takes a POST with a JSON body. Those that change nothing also take a GET with parameters. For tools: ";
  const all = Object.entries(paths);
  const offered = all.filter(([, { get }]) => get || session.may_change);
  const hidden = all.length - offered.length;
  return [
    "HTTP API",
    section(
      "",
      h("p", about, h("a", { href: "openapi.json" }, "openapi.json")),
      h("p", "Open a method to get its curl command. ", credentialsNote()),
      hidden > 0 && h("p.muted", `This session is read-only, so ${hidden} methods that make changes are not shown.`),
      offered.map(method),
    ),
  ];
}
