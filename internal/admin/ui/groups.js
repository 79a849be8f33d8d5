// The panels of a pool with groups of long connections. Its chart is in picture.js.

const ofShare = node => node.share ? whole(100 * node.open / node.share) + "\u00a0%" : "–";
const describeUse = node => node.share ? `${ofShare(node)} of its share of ${whole(node.share)}` : "with no share";
const describeLoad = node => `${whole(node.open)} in ${count(node.groups, "group")}, ${describeUse(node)}`;
const groupAsKey = group => ({ key: group.name, masked: group.masked, homes: [group.node] });

function showGroups() {
  const { groups, totals } = view, largest = groups.largest ?? [];
  showFigures([
    ["Connections", whole(groups.connections), "", groups.balance],
    ["Groups", whole(groups.count), "", largest.length && "The largest has " + count(largest[0].connections, "connection") + "."],
    ["Split groups", whole(groups.split), groups.split && "warn", groups.strays && count(groups.strays, "connection") + " still to move."],
    ...totals.rate ? [["Requests/s", number(totals.rate), totals.errors && "error", totals.errors ? percent(totals.errors) + " fail." : "Includes new connections."]] : [],
  ]);

  const createProgress = () => element("label", {}, element("b"), element("progress"), element("span"));
  setChildren($("progress"), groups.progress ?? [], p => p.text.split(": ")[0], createProgress, ({ children: [text, bar, done] }, p) => {
    setProse(text, p.text);
    bar.value = p.done;
    setText(done, Math.floor(p.done * 100) + "\u00a0% done", "soft");
  });

  $("noGroups").hidden = largest.length > 0;
  setChildren($("groups"), largest.map(group => ({ ...group, ...groupAsKey(group) })), group => group.key, createGroupRow, (row, group) => {
    const [name, node, { firstChild: bar }, size] = row.cells;
    row.classList.toggle("selected", group.key === selected.key?.key);
    setText(name.firstChild, group.name);
    setText(node, group.node + (group.split ? ", split" : ""), group.split ? "warn" : "soft");
    bar.className = group.split ? "size moved" : "size";
    bar.style.width = 100 * group.connections / largest[0].connections + "%";
    setText(size, whole(group.connections));
  });
}

function createGroupRow() {
  const row = createRow(3, explainKey);
  row.cells[2].append(element("i"));
  return row;
}

// Fills a part of a node's dialog with its groups. They are fetched once, because that takes a moment in a large pool.
async function listGroups(node, part) {
  part.replaceChildren(paragraph("Listing its groups…", "soft"));
  try {
    const { groups, connected, sleeping, more } = await call("GET", `${poolPath()}/nodes/${encodeURIComponent(node.id)}/groups?limit=100`);
    if (!groups.length) return part.replaceChildren(paragraph("It has no groups.", "soft"));
    const rows = groups.map(group => element("tr", {},
      element("th", { scope: "row" }, button(group.key, () => explainKey({ ...group, homes: [node.id] }), "link")),
      element("td", { className: group.sleeping ? "soft" : "" }, group.sleeping ? "sleeping" : tilde(group.about) + whole(group.connections))));
    const head = element("thead", {}, element("tr", {}, element("th", {}, "Group"), element("th", {}, "Connections")));
    part.replaceChildren(
      paragraph(`${count(connected + sleeping, "group")}: ${whole(connected)} connected, ${whole(sleeping)} sleeping.`),
      element("div", { className: "scroll" }, element("table", { id: "nodeGroups", ariaLabel: "Groups of " + node.id }, head, element("tbody", {}, ...rows))));
    if (more) part.append(paragraph(`And ${whole(more)} more. 'roost nodes groups ${node.id}' lists all.`, "soft"));
  } catch (error) {
    part.replaceChildren(failure(`Failed to list its groups: ${error.message}.`));
  }
}
