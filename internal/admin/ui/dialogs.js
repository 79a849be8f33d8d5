// Dialogs that find, explain and change keys and nodes. Every change goes through propose.

const dialog = $("dialog");
let dialogs = 0; // counts opened dialogs, so that a late response does not update a newer dialog
let toastTimer;

function toast(text) {
  setText($("toast"), text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => setText($("toast"), ""), 5000);
}

const closeDialog = () => dialog.close();

// Focuses the first input, or else the close button. Returns a function that reports whether this dialog is still open.
function openDialog(title, body, actions = [], closeText = "Close") {
  const id = ++dialogs, close = button(closeText, closeDialog, closeText === "No" ? "primary" : "");
  setText($("dialogTitle"), title);
  $("dialogBody").replaceChildren(...body.filter(Boolean));
  $("dialogButtons").replaceChildren(close, ...readOnly ? [] : actions.filter(Boolean));
  if (!dialog.open) dialog.showModal();
  (dialog.querySelector("input") ?? close).focus();
  return () => dialog.open && id === dialogs;
}

// Ignores the second click of a double click, which was meant for the previous dialog.
function action(text, letter, act) {
  const b = button(text + " ", event => { if (event.detail < 2) act(); });
  b.append(element("kbd", { ariaHidden: "true" }, letter));
  b.setAttribute("aria-keyshortcuts", letter);
  return Object.assign(b, { letter, act });
}

const facts = pairs => element("dl", {}, ...pairs.filter(([, value]) => value).flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)]));
const failure = text => element("p", { className: "error", role: "alert" }, text);
// Shows a warning of the balancer, which may be missing.
const caution = text => text && paragraph(`Warning: ${text}.`, "warn");
const poolPath = () => "/pools/" + encodeURIComponent(view.pool);

// Shows a dry run of a change and asks for confirmation. If the change has a form, edit reopens that, with an error if there is one.
async function propose(change, note) {
  const { verb, subject, method, path, body, edit } = change, title = `${verb} ${subject}?`;
  const isOpen = openDialog(title, [paragraph("Previewing the change…", "soft")], [], "No");
  try {
    const { preview, warning } = await call(method, path + (path.includes("?") ? "&" : "?") + "dry_run=true", { body });
    const yes = action("Yes, " + verb.toLowerCase(), "y", () => commit(change, preview.etag));
    const lines = element("div", { role: "alert" }, note && paragraph(note, "warn"), caution(warning), ...preview.lines.map(line => paragraph(line)));
    if (isOpen()) openDialog(title, [lines], [yes, edit && action("Edit", "e", () => edit())], "No");
  } catch (error) {
    if (!isOpen()) return;
    const text = `Nothing was changed: ${error.message}.`, force = () => propose({ ...change, body: { force: true } });
    if (edit) edit(text);
    else openDialog(title, [failure(text)], [error.code === "last_node" && action("Preview with --force", "f", force)]);
  }
}

async function commit(change, etag) {
  const { verb, subject, method, path, body, done } = change, title = `${verb} ${subject}`;
  const isOpen = openDialog(title, [paragraph("Waiting for the balancer…", "soft")]);
  try {
    const { warning } = await call(method, path, { body, etag });
    if (warning) return openDialog(`${subject} ${done}`, [element("div", { role: "alert" }, caution(warning))]);
    if (isOpen()) closeDialog();
    toast(`${subject} ${done}.`);
  } catch (error) {
    const text = `${error.status < 500 ? "Nothing was changed" : "The change was not confirmed"}: ${error.message}.`;
    if (!isOpen()) toast(text);
    else if (error.status === 412) propose(change, "Nothing was done, because another change was made after the preview. New preview:");
    else openDialog(title, [failure(text)]);
  }
}

const drainVerb = node => isDrained(node) ? "Undrain" : "Drain";

function drainOrUndrain(node, verb = drainVerb(node)) {
  const path = `${poolPath()}/nodes/${encodeURIComponent(node.id)}/${verb.toLowerCase()}`;
  propose({ verb, subject: node.id, method: "POST", path, done: verb === "Drain" ? "is draining" : "is no longer drained" });
}

function pin(key = "", nodes = [], error = "") {
  const field = value => element("input", { value, required: true, spellcheck: false, autocapitalize: "off" });
  const keyField = field(key), nodesField = field(nodes.join(", ")), path = poolPath() + "/pins";
  const homes = () => nodesField.value.split(",").map(id => id.trim()).filter(Boolean);
  const options = view.nodes.map(node => element("option", { value: node.id }, `${node.label ?? node.id}, ${node.state}`));
  const chooser = element("select", { ariaLabel: "Add a home" }, element("option", { value: "" }, "Add a home…"), ...options);
  chooser.onchange = () => {
    nodesField.value = [...new Set([...homes(), chooser.value])].join(", ");
    chooser.value = "";
  };
  const form = element("form", { id: "pin" }, error && failure(error), element("label", {}, "Key", keyField),
    element("label", {}, "Homes: comma-separated nodes, in order of preference", nodesField), chooser);
  form.onsubmit = event => {
    event.preventDefault();
    const body = { key: keyField.value, nodes: homes() };
    propose({ verb: "Pin", subject: body.key, method: "PUT", path, body, done: "is pinned", edit: error => pin(body.key, body.nodes, error) });
  };
  const submit = element("button", { className: "primary" }, "Preview");
  submit.setAttribute("form", "pin");
  openDialog("Pin a key", [form], [submit], "Cancel");
  if (key) {
    nodesField.focus();
    nodesField.select();
  }
}

function unpin(key) {
  propose({ verb: "Unpin", subject: key, method: "DELETE", path: `${poolPath()}/pins?key=${encodeURIComponent(key)}`, done: "is no longer pinned" });
}

function explainNode(node) {
  select({ node: node.id });
  const groups = view.groups && element("div");
  openDialog(node.id, [facts([
    ["State", describeState(node)], ["Name", node.label], ["Address", node.address], ["Agent", node.agent], ["Zone", node.zone], ["Weight", node.weight],
    groups ? ["All connections", `${whole(node.open)}, ${describeUse(node)}`] : contentOf(node),
    ["Requests", `${number(node.rate)} per second, ${whole(node.in_flight)} in flight`], ["Errors", percent(node.errors)],
    ["Latency", node.p50_ms && `p50 ${latency(node.p50_ms)}, p99 ${latency(node.p99_ms)}`], ["Connections", node.connections && whole(node.connections)],
    ["Busiest keys", view.keys.filter(key => key.homes?.[0] === node.id).map(key => key.key).join(", ")],
  ]), groups], [!view.tenants && action("Pin a key", "p", () => pin("", [node.id])), action(drainVerb(node), isDrained(node) ? "u" : "d", () => drainOrUndrain(node))]);
  if (groups) listGroups(node, groups);
}

const MASKED = "This is only a hash or the beginning of the key. To pin or explain it, press / and type the whole key.";

async function explainKey({ key, masked, homes, spread, rate, busy, about: sampled }) {
  const withState = id => `${id}, ${nodeById(id)?.state ?? "unknown"}`;
  const listHomes = ids => (ids ?? []).slice(0, 8).map((id, i) => [i ? "Next home" : "Home", withState(id)]);
  const uses = s => ["Uses", s && `${s.homes} ${s.homes === 1 ? "home" : "homes"}, because ${s.text}`];
  const load = ["Load", rate && `${about(sampled)}${number(rate)} requests per second, ${percent(busy)} of the pool's work`];
  if (masked) return openDialog(key, [facts([...listHomes(homes), uses(spread), load]), paragraph(MASKED, "soft")]);
  const isOpen = openDialog(key, [paragraph("Looking it up…", "soft")]);
  try {
    const where = await call("GET", `${poolPath()}/keys/where?key=${encodeURIComponent(key)}`), pinned = where.exception === "pin";
    if (!isOpen()) return;
    const details = facts([
      ...listHomes(where.homes), [where.limited ? "Stand-ins" : "Overflow", where.next.slice(0, 5).join(", ")],
      ["Placed", where.placed], ["Memory", where.remembered?.text], uses(where.spread), load,
    ]);
    openDialog(key, [element("div", { role: "alert" }, caution(where.warning), details)],
      [pinned && !view.tenants && action("Unpin", "u", () => unpin(key)), !view.tenants && action("Pin", "p", () => pin(key, where.homes))]);
  } catch (error) {
    if (isOpen()) openDialog(key, [failure(`Failed to look up this key: ${error.message}.`)]);
  }
}

function find() {
  if (view.screen === OVERVIEW) return $("filter").select();
  const input = element("input", { ariaLabel: "Key or node", spellcheck: false, autocapitalize: "off" }), results = element("div");
  input.oninput = () => {
    const text = input.value, has = s => s.toLowerCase().includes(text.toLowerCase());
    const found = [
      ...view.nodes.filter(n => has(n.id) || has(n.address) || has(n.label ?? "")).map(n => [n.id, "node, " + n.state, () => explainNode(nodeById(n.id) ?? n)]),
      ...(view.groups?.largest ?? []).filter(g => has(g.name)).map(g => [g.name, "large group", () => explainKey(groupAsKey(g))]),
      ...view.pins.filter(p => has(p.key) && !view.keys.some(k => k.key === p.key)).map(p => [p.key, "pinned key", () => explainKey(p)]),
      ...view.keys.filter(k => has(k.key)).map(k => [k.key, "busy key", () => explainKey(k)]),
    ].sort(([a], [b]) => (b === text) - (a === text)).slice(0, 8);
    if (text && !view.keys.some(k => k.key === text)) found.push([text, "look up this key", () => explainKey({ key: text })]);
    results.replaceChildren(...found.map(([name, kind, onclick]) =>
      element("button", { className: "link", onclick }, name, element("span", { className: "soft" }, " · " + kind))));
  };
  const body = element("div", {}, input, results);
  body.onkeydown = event => {
    const stops = [input, ...results.children], step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) stops[stops.indexOf(event.target) + step]?.focus();
    else if (event.key === "Enter" && event.target === input && !event.isComposing) stops[1]?.click();
    else return;
    event.preventDefault();
  };
  input.oninput();
  openDialog("Find a key or node", [body]);
}

function help() {
  const keys = [
    ["← →", "select a node; ↑ ↓ also work in the chart and in tables"], ["/", "find a key or node, or filter the overview"], ["e", "explain the selected key or node"],
    ["d", !readOnly && "drain the node"], ["u", !readOnly && "undrain the node, or unpin the key"], ["p", !readOnly && "pin a key"],
    ["r", "replay the latest move"], ["o", "show only nodes with problems"], ["Esc", "close the dialog, or clear the selection"],
  ];
  openDialog("Help", [
    paragraph("A request came home (an affinity hit) if its node had served its key in the last ten minutes. A key's first request is not counted. " +
      "Shares, rates and latencies cover the last ten seconds. Estimates from a sample are marked “about” or ~."),
    paragraph("Work is a key's share of the time that the pool's nodes spent on requests. A few slow requests can be more work than many fast ones."),
    paragraph("A group is all long connections with one key. It is split while some of them are not at its node. A node's share is its fair number of connections."),
    facts(keys.map(([key, text]) => [element("kbd", {}, key), text])),
    paragraph(readOnly ? "This login is read-only." : "Every change is previewed first. Press y to confirm or Enter to cancel.", "soft"),
  ]);
}

