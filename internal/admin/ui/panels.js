// The panels around the chart: headline, statistics and lists.

let selected = {}; // { node: id }, { key: api.BusyKey }, or empty
let spokenGist;
let updates = 0;

const TONES = { unhealthy: "error", down: "error", degraded: "warn", suspect: "warn", draining: "warn", drained: "soft", not_ready: "warn", checking: "soft", asleep: "soft" };
const toneOf = node => TONES[node.state] ?? "";
const severity = node => ({ error: 4, warn: 3, soft: 2 })[toneOf(node)] ?? (node.errors > 0 ? 1 : 0);
const isDrained = node => ["draining", "drained", "down"].includes(node.state);
const showsPool = () => view.screen !== OVERVIEW && !view.service;
const nodeById = id => view.nodes.find(node => node.id === id);
const selectedNode = () => nodeById(selected.node);
const keyCount = n => about(n && view.totals.about) + whole(n);
const keyFigure = n => tilde(n && view.totals.about) + whole(n);
const secondsSince = time => (Date.parse(view.time) - Date.parse(time)) / 1000;

function describeState(node) {
  const since = Date.parse(node.since) > 0 ? " for " + duration(secondsSince(node.since)) : "";
  return node.state + since + (node.waits_for ? ", waits for " + node.waits_for : "") + (node.reason ? ": " + node.reason : "");
}

function describeKeys(node) {
  return keyCount(node.warm) + " warm" + (node.moved_here ? `, ${keyCount(node.moved_here)} moved here` : "") + (node.left ? `, ${keyCount(node.left)} moved away or lost` : "");
}
// Returns a name and a text for what a node has.
const contentOf = node => view.groups ? ["All connections", describeLoad(node)] : view.tenants ? ["Tenants", node.tenants] : ["Keys", describeKeys(node)];
const describeNode = node => `${node.id}, ${describeState(node)}. ${contentOf(node).join(": ")}.`;

function select(what) {
  selected = what;
  for (const row of $("nodes").children) row.classList.toggle("selected", row.item.id === what.node);
  for (const row of [...$("keys").children, ...$("groups").children, ...$("pins").children]) row.classList.toggle("selected", row.item.key === what.key?.key);
  draw();
}

function showView() {
  updates++;
  document.body.className = readOnly ? "ready readOnly" : "ready";
  $("main").hidden = false;
  $("stale").hidden = true;
  const layout = view.groups ? "groups" : view.tenants ? "tenants" : showsPool() ? "keys" : view.screen;
  for (const e of document.querySelectorAll("[data-on]")) e.hidden = !e.dataset.on.split(" ").includes(layout);
  $("main").className = layout;
  showHeader();
  showProblems();
  showSentences($("limited"), view.limited.map(limit => limit.text));
  showSentences($("remarks"), view.remarks);
  showPins();
  showEvents();
  ({ overview: showOverview, service: showService, groups: showGroups, tenants: showTenants, keys: showKeys })[layout]();
  if (layout === "keys") showTotals();
  showNodes();
  showPicture();
}

// Shows the large figures at the top. Each is a name, a value, and optionally a tone and a note.
function showFigures(figures) {
  const create = () => element("div", { className: "card" }, element("h2"), element("p", { className: "figure" }), element("p"));
  setChildren($("figures"), figures, ([name]) => name, create, ({ children }, [name, value, tone, note]) => {
    setText(children[0], name);
    setText(children[1], value, "figure " + (tone || ""));
    setProse(children[2], note || "", "note");
  });
}

function showHeader() {
  const { level, text, short } = view.headline;
  document.title = `${level === "info" ? "" : "(!) "}${view.pool || view.service?.id || "Overview"} · Roost`;
  setProse($("headline").firstChild, text);
  $("headline").className = level;
  setProse($("origin"), [view.origin, view.route_keys].filter(Boolean).join(" "));
  setText($("servedBy"), view.served_by ? "Open service " + view.served_by : "");
  setLink($("servedBy"), screenOf({ service: view.served_by }));
  // Do not interrupt a screen reader if only the numbers changed.
  const gist = short.replace(/(^| )[\d,.]+(?= )/g, "");
  if (gist !== spokenGist) setText($("spoken"), short);
  spokenGist = gist;

  setText($("cluster"), view.cluster === "roost" ? "" : view.cluster);
  setText($("keeps"), view.keeps ? "keeps: " + view.keeps : "");
  setText($("scope"), view.scope);
  setText($("connection"), "live " + clock(view.time), "private");
  $("readOnly").hidden = !readOnly;

  const notes = { warn: " (warning)", error: " (error)" }, pools = showsPool() ? view.pools : [];
  setChildren($("pool"), pools, pool => pool.id, () => element("option"), (option, pool) => {
    setText(option, "Pool " + pool.id + (pool.id !== view.pool && notes[pool.level] || ""));
    if (option.value !== pool.id) option.value = pool.id;
  });
  if ($("pool").value !== view.pool) $("pool").value = view.pool;
  const troubled = pools.filter(pool => pool.level !== "info" && pool.id !== view.pool);
  $("otherPools").hidden = !troubled.length;
  $("otherPools").onclick = () => choosePool((troubled.find(pool => pool.id > view.pool) ?? troubled[0]).id);
  setText($("otherPools"), "Problems in " + count(troubled.length, "other pool"));
}

function choosePool(id) {
  location.hash = screenOf({ pool: id });
}

const MIN_CHART_SECONDS = 300;

function showTotals() {
  const { totals, history } = view, home = totals.came_home;
  $("hero").className = !home || (totals.new_keys ?? 0) + (totals.no_key ?? 0) > .5 ? "soft" : home.share < .95 ? "warn" : "info";
  setText($("about"), about(home?.about));
  setText($("share"), home ? sharePoints(home.share) : "–");
  setText($("shareUnit"), home ? " %" : "");
  setText($("why"), (home ? describeShare(home) : "No repeated keys in the last ten seconds.") + describeUnmeasured(totals));

  setText($("rate"), number(totals.rate));
  setText($("errors"), percent(totals.errors), totals.errors ? "error" : "");
  setText($("p50"), latency(totals.p50_ms));
  setText($("p99"), latency(totals.p99_ms));
  setText($("inFlight"), whole(totals.in_flight));
  setText($("queued"), whole(totals.queued), totals.queued ? "warn" : "");
  setText($("connections"), whole(totals.connections));
  $("connections").parentNode.hidden = !totals.connections;

  const shares = history.came_home ?? [], rates = history.rate ?? [], counted = shares.filter(share => share >= 0);
  // The last step is still in progress. In the first minutes, the lines fill only the right part of their charts.
  const step = history.step_seconds, seconds = Math.max(1, history.start ? secondsSince(history.start) : rates.length * step);
  const span = "last " + (seconds >= 3600 - step ? "hour" : duration(seconds));
  const xOf = i => 100 - 100 * Math.max(0, seconds - i * step) / Math.max(seconds, MIN_CHART_SECONDS);
  const lowest = Math.min(1, ...counted), highest = Math.max(0, ...rates);
  setText($("shareSpan"), counted.length ? `${span}, lowest ${sharePoints(lowest)}\u00a0%` : "");
  setText($("rateSpan"), highest ? `${span}, highest ${number(highest)}` : "");
  showLine($("shareLine"), shares, xOf, history.came_home_floor, 1, share => whole(share * 100) + "\u00a0%");
  showLine($("rateLine"), rates, xOf, 0, history.rate_ceiling, whole);
}

function describeUnmeasured(totals) {
  const parts = [[totals.new_keys, "a new key"], [totals.no_key, "no key"]]
    .filter(([share]) => share >= .01).map(([share, kind]) => `${percent(share)} had ${kind}`);
  return parts.length ? ` Of all requests, ${parts.join(" and ")}.` : "";
}

function describeShare(home) {
  const causes = [[home.gone, "the home was unavailable"], [home.busy, "the home was busy"], [home.moved, "the key got a new home"]]
    .filter(([share]) => share > 0).map(([share, cause], i) => `${percent(share)} ${i ? "" : "did not, "}because ${cause}`);
  return "of requests with a repeated key found it warm." + (causes.length ? ` ${causes.join("; ")}.` : "");
}

// Negative values are gaps. xOf returns the position at which a step begins.
function showLine(svg, values, xOf, low, high, format) {
  const scale = svg.previousElementSibling;
  setText(scale.firstChild, format(high));
  setText(scale.lastChild, format(low));
  values = [...values, ...values.slice(-1)]; // the last step lasts until now
  let area = "", line = "";
  values.forEach((value, i) => {
    if (value < 0) return;
    const x = xOf(i), point = `${x} ${(high - value) / (high - low) * 100}`, first = !(values[i - 1] >= 0);
    line += (first ? "M" + point : "") + "L" + point;
    area += (first ? `M${x} 100` : "") + "L" + point + (values[i + 1] >= 0 ? "" : "V100Z");
  });
  svg.firstChild.setAttribute("d", area);
  svg.lastChild.setAttribute("d", line);
}

function createRow(cells, open) {
  const row = element("tr", {}, element("th", { scope: "row" }, button("", () => open(row.item), "link")));
  while (cells--) row.insertCell();
  return row;
}

function keyNote({ pinned, spread }) {
  if (spread?.held_back) return `, held to ${spread.homes} ${spread.homes === 1 ? "node" : "nodes"}`;
  return pinned ? ", pinned" : spread?.hot ? `, hot: ${spread.homes} homes` : "";
}

function showKeys() {
  $("noKeys").hidden = view.keys.length > 0;
  $("work").hidden = !view.keys.length;
  setText($("noKeys"), view.totals.rate && view.totals.keys ? "No key stands out." : "No recent requests with a key.");
  setChildren($("keys"), view.keys, key => key.key, () => createRow(3, explainKey), (row, key) => {
    row.classList.toggle("selected", key.key === selected.key?.key);
    setText(row.cells[0].firstChild, key.key);
    setText(row.cells[1], (key.homes?.[0] ?? "none") + keyNote(key), "soft");
    setText(row.cells[2], tilde(key.about) + number(key.busy * 100) + " %", "soft");
    setText(row.cells[3], tilde(key.about) + number(key.rate));
  });
}

function showPins() {
  $("pinCard").hidden = !view.pins.length;
  setText($("pinsTitle"), "Pins" + (view.pin_count > view.pins.length ? `: ${view.pins.length} of ${whole(view.pin_count)}; 'roost keys' lists all` : ""));
  setChildren($("pins"), view.pins, pin => pin.key, () => createRow(1, explainKey), (row, pin) => {
    setText(row.cells[0].firstChild, pin.key === pin.key.trim() ? pin.key : `"${pin.key}"`);
    setText(row.cells[1], pin.homes.join(", "), "soft");
  });
}

// Hides the list's card if there are no sentences.
function showSentences(list, sentences) {
  list.parentNode.hidden = !sentences.length;
  setChildren(list, sentences, (_, i) => i, () => element("li"), (item, text) => setProse(item, text));
}

function showEvents() {
  const all = [...view.moves, ...view.events].sort((a, b) => Date.parse(b.time) - Date.parse(a.time));
  $("noEvents").hidden = all.length > 0;
  const create = () => element("li", {}, element("time"), element("span"), button("Replay", e => replayMove(e.target.parentNode.item), "small"));
  setChildren($("events"), all, e => e.time + (e.cause ? e.cause + e.node : e.text), create, ({ children: [time, text, again] }, e) => {
    const age = secondsSince(e.time);
    setText(time, age < 86400 ? clock(e.time) : duration(age) + " ago");
    setProse(text, e.text, e.cause || e.level === "info" ? "" : e.level);
    again.hidden = !e.cause || Boolean(view.groups || view.tenants);
  });
  $("balancers").parentNode.hidden = !view.balancers.length || !showsPool();
  setChildren($("balancers"), view.balancers, b => b.id, () => element("li", {}, element("b"), element("span")), (item, b) => {
    setText(item.firstChild, b.id);
    setText(item.lastChild, b.text, "soft");
  });
}

const rowsOnScreen = new IntersectionObserver(entries => {
  for (const { target: row, isIntersecting } of entries) {
    row.onScreen = isIntersecting;
    if (view && isIntersecting) fillNodeRow(row, row.item);
  }
}, { rootMargin: "300px" });

function showNodes() {
  const states = {};
  for (const { state } of view.nodes) states[state] = (states[state] ?? 0) + 1;
  setText($("states"), Object.keys(states).sort().map(state => `${whole(states[state])} ${state}`).join(", "));

  const order = $("order").value, field = view.groups && order === "warm" ? "open" : order;
  const rank = order === "problem" ? severity : node => node[field] ?? 0;
  const titles = view.groups ? ["Connections", "Share", "Groups", "Of share"] : [view.tenants ? "Tenants" : "Warm keys", "Moved here", "Moved or lost", "Req/s"];
  titles.forEach((title, i) => setText($("nodeColumns").cells[2 + i], title));
  setText($("order").options[2], view.groups ? "Most connections" : view.tenants ? "Most tenants in use" : "Most keys");
  const nodes = view.nodes.filter(node => !$("onlyProblems").checked || severity(node)).sort((a, b) => rank(b) - rank(a));
  setText($("noNodes"), nodes.length ? "" : view.nodes.length ? "All nodes are healthy, and none has errors." : "There are no nodes.");
  // Every node has a row, for screen readers and in-page search. Rows far off screen are updated only every ten seconds.
  setChildren($("nodes"), nodes, node => view.pool + " " + node.id, createNodeRow, (row, node, i) => {
    if (i < 50 || row.onScreen || row.state !== node.state || (i + updates) % 10 === 0) fillNodeRow(row, node);
  });
}

function createNodeRow() {
  const row = createRow(10, explainNode);
  row.firstChild.append(element("small"));
  row.lastChild.append(button("", () => drainOrUndrain(row.item), "small"));
  rowsOnScreen.observe(row);
  return row;
}

function fillNodeRow(row, node) {
  const [name, state, ...cells] = row.cells, change = cells.pop().firstChild;
  row.classList.toggle("selected", node.id === selected.node);
  setText(name.firstChild, node.label ?? node.id);
  setText(name.lastChild, node.agent ? "agent " + node.agent : node.label ? node.id : "");
  setProse(state, toneOf(node) || node.reason ? describeState(node) : node.state, toneOf(node));
  const load = view.groups ? [[whole(node.open)], [whole(node.share), ""], [whole(node.groups), ""], [ofShare(node)]] : [
    [node.tenants ?? keyFigure(node.warm)], [keyFigure(node.moved_here), node.moved_here ? "warn" : "soft"], [keyFigure(node.left), node.left ? "" : "soft"], [number(node.rate)],
  ];
  [
    ...load, [whole(node.in_flight)], [percent(node.errors), node.errors ? "error" : "soft"],
    [latency(node.p50_ms)], [latency(node.p99_ms)],
  ].forEach((content, i) => setText(cells[i], ...content));
  if (row.state === node.state) return;
  row.state = node.state;
  change.hidden = node.state === "not_ready";
  setText(change, drainVerb(node) + "…");
  change.setAttribute("aria-label", `${drainVerb(node)} ${node.id}`);
}

