// The sections of a subnet's page in which an administrator makes changes: its reservations and its tags.
import { parseRange, typedSpan } from "./address.js";
import { call, read, session } from "./api.js";
import { field, form, h, section, table, tags, time, timeField } from "./dom.js";
import { live } from "./live.js";

const change = { reason: "in the console" };
const RESERVATION_HELP = "To change a reservation, enter its range. Fields that you leave empty keep their values.";

const endOf = ({ until_wall_ms }) => time(until_wall_ms) || "never";
const contains = (outer, inner) => outer.bits === inner.bits && outer.first <= inner.first && inner.last <= outer.last;

// Returns the subnet's reservation that has exactly this range, if any. Throws if the range is not in the subnet.
async function existingReservation(name, range) {
  const wanted = typedSpan(range);
  if (!wanted) throw new Error(`"${range}" is not an address, a range such as 10.0.3.9-20, or a CIDR.`);
  const { ipv4_cidr, ipv6_cidr, reservations } = await call("Admin/GetVSwitch", { name });
  const cidrs = [ipv4_cidr, ipv6_cidr].filter(Boolean);
  if (!cidrs.some((cidr) => contains(parseRange(cidr), wanted)))
    throw new Error(`${range} is not within ${name} (${cidrs.join(", ")}). Correct it, or open its own subnet.`);
  const isSame = (reserved) => contains(reserved, wanted) && contains(wanted, reserved);
  return reservations.find((reservation) => isSame(parseRange(reservation.range)));
}

function confirmChange(before, after) {
  const lines = [
    ["Owner", before.owner, after.owner],
    ["Comment", before.comment || "none", after.comment || "none"],
    ["Ends", endOf(before), endOf(after)],
  ].map(([label, old, next]) => (old === next ? `${label}: ${old} (unchanged)` : `${label}: ${old} → ${next}`));
  return confirm([`${before.range} is already reserved. Change this reservation?`, "", ...lines].join("\n"));
}

// Reserves a range, and returns false if the user cancels. The method Reserve replaces a whole reservation, so the
// fields that the user left empty are sent with their old values.
async function reserve(name, { range, owner, comment, until }) {
  const before = await existingReservation(name, range);
  const after = {
    owner: owner.trim() || before?.owner,
    comment: comment.trim() || before?.comment,
    until_wall_ms: until ?? before?.until_wall_ms,
  };
  if (!after.owner) throw new Error("A new reservation needs an owner.");
  return (!before || confirmChange(before, after)) && call("Usage/Reserve", { change, range, ...after });
}

export function reservations(name) {
  const columns = {
    Range: ({ range }) => range,
    Owner: ({ owner }) => owner,
    Comment: ({ comment }) => comment,
    Ends: endOf,
  };
  const end = (range) =>
    confirm(`End the reservation of ${range}? Pods can then get these addresses.`) &&
    call("Usage/Unreserve", { change, range }).then(list.refresh);
  if (session.may_change) columns.Action = ({ range }) => form([], "End", () => end(range));
  const list = live(async () =>
    table(columns, (await read("Admin/GetVSwitch", { name })).reservations, "Nothing is reserved."),
  );
  const fields = [
    field("Address, range or CIDR", "range", { required: true }),
    field("Owner", "owner"),
    field("Comment", "comment"),
    timeField("Ends", "until"),
  ];
  // The form is emptied after a change. Otherwise its values would be sent again with the next range.
  const submit = async (values, element) => {
    if (await reserve(name, values)) element.reset();
    await list.refresh();
  };
  const controls = session.may_change && [form(fields, "Reserve", submit), h("small", RESERVATION_HELP)];
  return section("Reservations", h("div.long", list), controls);
}

export function tagging(vswitch) {
  const setTags = (fields) => call("Usage/SetTags", { change, vswitch, ...fields }).then(list.refresh);
  const columns = {
    Tag: ([key, value]) => tags({ [key]: value }),
    Action: ([key]) => form([], "Remove", () => confirm(`Remove the tag ${key}?`) && setTags({ remove: [key] })),
  };
  const list = live(async () => {
    const all = (await read("Admin/GetVSwitch", { name: vswitch })).tags;
    return session.may_change ? table(columns, Object.entries(all).sort(), "There is no tag.") : tags(all);
  });
  const fields = [field("Key", "key", { required: true }), field("Value", "value", { required: true })];
  return section(
    "Tags",
    list,
    h("small", "The tag warn-at says how full the subnet may get before a warning: warn-at=80 means 80 %."),
    session.may_change && form(fields, "Set tag", ({ key, value }) => setTags({ set: { [key]: value } })),
  );
}
