// Keyboard and mouse handling, and startup.

function stepNode(by) {
  const place = grid.places.get(selected.node), node = view.nodes[place === undefined ? 0 : place + by];
  if (!node) return;
  hovered = -1;
  if (view.tenants) [...$("nodes").children].find(row => row.item.id === node.id)?.querySelector("button").focus();
  else canvas.focus();
  select({ node: node.id });
  setText($("spoken"), describeNode(node));
}

function explainSelected() {
  if (selected.key) explainKey(view.keys.find(k => k.key === selected.key.key) ?? selected.key);
  else if (selectedNode()) explainNode(selectedNode());
  else find();
}

function changeSelected(letter) {
  const node = selectedNode(), { key } = selected;
  if (readOnly) toast("This login is read-only.");
  else if (view.tenants && (letter === "p" || (key && letter === "u"))) toast("A tenant changes its node only by 'roost tenants move'.");
  else if (key?.masked && letter !== "d") toast(MASKED);
  else if (letter === "p") pin(key?.key, key?.homes ?? (node && [node.id]));
  else if (key && letter === "u") unpin(key.key);
  else if (node) drainOrUndrain(node, letter === "d" ? "Drain" : "Undrain");
  else toast("Select a node first, with ← and → or with /.");
}

// Returns the action for a key press, given the focused element.
function shortcut(key, target) {
  if (dialog.open) return key === "n" ? closeDialog : [...$("dialogButtons").children].find(b => b.letter === key)?.act;
  const row = target.closest("tbody tr"), down = { ArrowDown: 1, ArrowUp: -1 }[key];
  if (down && row) return () => row.parentNode.children[row.sectionRowIndex + down]?.querySelector("button, a").focus();
  if (!showsPool()) return { "/": view.screen === OVERVIEW && find, "?": help }[key];
  if (down && target === canvas) return () => stepNode(down * (grid.columns < view.nodes.length ? grid.columns : 1));
  return {
    ArrowLeft: () => stepNode(-1), ArrowRight: () => stepNode(1), Escape: () => select({}), Enter: target === canvas && explainSelected,
    "/": find, "?": help, e: explainSelected, d: changeSelected, u: changeSelected, p: changeSelected,
    r: () => replayMove(view.moves[0]), o: () => $("onlyProblems").click(),
  }[key];
}

document.onkeydown = event => {
  const { key, target } = event;
  const isTyping = target.matches("select, input:not([type=checkbox])") && target.checkVisibility(); // a closed dialog keeps the focus for a moment
  if (!view || event.ctrlKey || event.metaKey || event.altKey || isTyping) return;
  if (event.repeat && !key.startsWith("Arrow")) return; // auto-repeat must not confirm a dialog
  const act = shortcut(key, target);
  if (!act) return;
  event.preventDefault();
  act(key);
};

function hover(place) {
  if (place === hovered) return;
  hovered = place;
  draw();
}
canvas.onmousemove = event => hover(placeAt(event));
canvas.onmouseleave = () => hover(-1);
canvas.onclick = event => {
  const node = view.nodes[placeAt(event)];
  if (node) explainNode(node);
};
new ResizeObserver(showPicture).observe($("frame"));

$("nodes").addEventListener("focusin", event => select({ node: event.target.closest("tr").item.id }));
for (const id of ["keys", "groups", "pins"]) $(id).addEventListener("focusin", event => select({ key: event.target.closest("tr").item }));
$("onlyProblems").onchange = $("order").onchange = showNodes;
$("filter").oninput = $("itemOrder").onchange = showItems;
$("filter").onkeydown = event => {
  if (event.key === "Enter" && !event.isComposing) openFiltered();
};
$("pool").onchange = event => choosePool(event.target.value);
$("find").onclick = find;
$("help").onclick = help;
$("login").onsubmit = logInByToken;
$("logout").onclick = async () => {
  const ended = request("DELETE", "/session", { signal: AbortSignal.timeout(5000) });
  logOut();
  await ended.catch(error => {
    if (error.status !== 401) tab.notice = `This tab is logged out, but its login stays valid until it expires: ${error.message}.`;
  });
  location.reload(); // removes all displayed data from the document
};

const systemDark = matchMedia("(prefers-color-scheme: dark)");
const theme = () => tab.theme ?? (systemDark.matches ? "dark" : "light");
function showTheme() {
  document.documentElement.className = theme();
  setText($("theme"), theme() === "dark" ? "Light" : "Dark");
  showPicture();
}
systemDark.onchange = showTheme;
$("theme").onclick = () => {
  tab.theme = theme() === "dark" ? "light" : "dark";
  showTheme();
};

document.onvisibilitychange = follow;
history.scrollRestoration = "manual"; // a screen is drawn only after its view has arrived
window.onhashchange = openLocation;
showTheme();
openLocation();
