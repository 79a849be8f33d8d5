// The overview: one table for each kind of item.

const KINDS = { listener: "Listeners", route: "Routes", pool: "Pools", service: "Services", certificate: "Certificates", member: "Members" };
const FEW_ROWS = 10, MANY_ROWS = 200; // per table, so that the document stays small with thousands of pools
const expanded = new Set(); // kinds whose tables show MANY_ROWS

const levelRank = item => ({ error: 2, warn: 1 })[item.level] ?? 0;
const levelTone = item => levelRank(item) ? item.level : "";

function showOverview() {
  const { totals } = view;
  showFigures([
    ["Requests/s", number(totals.rate)], ["Errors", percent(totals.errors), totals.errors && "error"], ["Connections", whole(totals.connections)],
    ["In flight", whole(totals.in_flight), "", totals.queued && whole(totals.queued) + " queued"],
  ]);
  showItems();
}

function showItems() {
  const text = $("filter").value.trim().toLowerCase(), order = $("itemOrder").value;
  const matches = item => !text || `${item.name} ${item.state} ${item.detail ?? ""}`.toLowerCase().includes(text);
  const tables = Object.keys(KINDS).map(kind => {
    const all = view.items.filter(item => item.kind === kind);
    return { kind, total: all.length, items: all.filter(matches).sort((a, b) => levelRank(b) - levelRank(a) || (b[order] ?? 0) - (a[order] ?? 0)) };
  }).filter(table => table.items.length);
  setText($("noItems"), tables.length || !text ? "" : "Nothing matches the filter.");
  setChildren($("items"), tables, table => table.kind, createItemTable, fillItemTable);
}

// Opens the pool or service that the filter names, or else the first that it lists.
function openFiltered() {
  const text = $("filter").value.trim().toLowerCase(), own = view.items.filter(item => item.kind === "pool" || item.kind === "service");
  const named = own.find(item => item.name.toLowerCase() === text) ?? own.find(item => text && item.name.toLowerCase().includes(text));
  if (named) location.hash = screenOf(named);
  else $("items").querySelector("a[href]")?.click();
}

function createItemTable() {
  const card = $("itemTable").content.firstElementChild.cloneNode(true);
  card.querySelector("button").onclick = () => {
    if (!expanded.delete(card.identity)) expanded.add(card.identity);
    showItems();
    card.scrollIntoView({ block: "nearest" });
  };
  return card;
}

function fillItemTable(card, { kind, total, items }) {
  const [{ children: [title, size, troubled] }, table, { children: [more, rest] }] = card.children;
  const rows = items.slice(0, expanded.has(kind) ? MANY_ROWS : FEW_ROWS), problems = items.filter(levelRank).length;
  card.id = kind + "Items";
  setText(title, table.ariaLabel = KINDS[kind]);
  setText(size, (items.length < total ? whole(items.length) + " of " : "") + whole(total));
  setText(troubled, problems ? whole(problems) + " with problems" : "", levelTone(items[0]));
  table.classList.toggle("noTraffic", kind === "certificate" || kind === "member");
  setChildren(table.tBodies[0], rows, item => item.name, createItemRow, fillItemRow);
  more.parentNode.hidden = items.length <= FEW_ROWS;
  setText(more, expanded.has(kind) ? "Show fewer" : "Show more");
  setText(rest, items.length > rows.length ? `${whole(items.length - rows.length)} more; use the filter to find one` : "");
}

function createItemRow() {
  const row = element("tr", {}, element("th", { scope: "row" }, element("a"), element("small")));
  for (let i = 0; i < 4; i++) row.insertCell();
  return row;
}

function fillItemRow(row, item) {
  const [{ children: [link, detail] }, state, rate, errors, connections] = row.cells, tone = levelTone(item);
  row.className = tone && "troubled " + tone;
  setText(link, item.name);
  setLink(link, screenOf(item));
  setProse(detail, item.detail ?? "");
  setProse(state, item.state + (item.problems ? ", " + count(item.problems, "problem").replace(" ", "\u00a0") : tone && item.kind === "route" ? ", which has a problem" : ""), tone);
  setText(rate, item.counted ? number(item.rate ?? 0) : "", item.rate ? "" : "soft");
  setText(errors, item.counted ? percent(item.errors ?? 0) : "", item.errors ? "error" : "soft");
  setText(connections, item.kind === "route" ? "" : whole(item.connections ?? 0), item.connections ? "" : "soft");
}
