// The panels of a pool with groups of long connections. Its chart is in picture.js.

const ofShare = node => node.share ? whole(100 * node.open / node.share) + "\u00a0%" : "–";
const describeLoad = node => `${whole(node.open)} in ${count(node.groups, "group")}, ` + (node.share ? `${ofShare(node)} of its share of ${whole(node.share)}` : "with no share");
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
