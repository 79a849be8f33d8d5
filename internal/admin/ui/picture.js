// The chart. Each node is a column of dots, or a bar if dots do not fit. The height shows the node's number of warm keys.
// In a pool with groups, each node is a bar of its connections, with a line at its share.

const FLIGHT_MS = 900, REPLAY_MS = 4000, MAX_FLIGHTS = 400;
const canvas = $("picture"), pen = canvas.getContext("2d");
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

let grid; // see layOut
let colours;
let fullHeight = 0; // in keys or connections
let flights = []; // dots on their way to another node
let replay = null;
let hovered = -1;
let nextFrame = 0;

function resetPicture() {
  fullHeight = 0;
  flights = [];
  replay = null;
}

// A node's cell depends only on the number of nodes and the size of the chart.
function layOut() {
  const n = Math.max(view.nodes.length, 1), width = Math.max(canvas.clientWidth, 50), height = canvas.clientHeight;
  let rows = 1;
  while (rows < n && width / Math.ceil(n / rows) < Math.min(40, height / rows / 3)) rows++;
  const columns = Math.ceil(n / rows), w = width / columns, h = height / Math.ceil(n / columns);
  const labels = w >= 36 && h >= 100, foot = labels ? 24 : 3, room = h - foot - (labels ? 26 : 3);

  // The scale has hysteresis, so that dots stay in place while the counts fluctuate.
  const most = view.nodes.reduce((m, node) => Math.max(m, view.groups ? Math.max(node.open, node.share) : node.warm + node.left), 3);
  if (most > fullHeight || most < fullHeight * .6) fullHeight = Math.ceil(most * 1.08);

  grid = { width, height, columns, w, h, labels, foot, room, unit: 1, pitch: 0, across: 1 };
  if (!view.groups && w >= 24 && room >= 50) Object.assign(grid, fitDots(Math.min(w * .76, 200), room));
  grid.places = new Map(view.nodes.map((node, i) => [node.id, i]));
}

// Finds the smallest number of keys per dot at which the dots are still distinguishable.
function fitDots(width, height) {
  for (let step = 0; ; step++) {
    const unit = [1, 2, 5][step % 3] * 10 ** Math.floor(step / 3), dots = Math.ceil(fullHeight / unit);
    let best = { pitch: 0 };
    for (let across = 1; across <= 20; across++) {
      const pitch = wholePixels(Math.min(width / across, height / Math.ceil(dots / across), 40));
      if (pitch > best.pitch) best = { unit, pitch, across };
    }
    if (best.pitch >= 6.5) return best;
  }
}

const wholePixels = length => Math.floor(length * devicePixelRatio) / devicePixelRatio; // so that all dots look alike
const dotsFor = keys => keys > 0 ? Math.max(1, Math.round(keys / grid.unit)) : 0;
const warmDots = node => dotsFor(node.warm - node.moved_here) + dotsFor(node.moved_here);
const barFor = keys => keys / fullHeight * grid.room;
const footOf = place => [(place % grid.columns + .5) * grid.w, (Math.floor(place / grid.columns) + 1) * grid.h - grid.foot].map(wholePixels);
const placeAt = event => Math.floor(event.offsetY / grid.h) * grid.columns + Math.floor(event.offsetX / grid.w);

// Returns a dot's position. Offset 0 is the first position above the node's warm keys. For a bar, it returns the top.
function seatOf(place, offset) {
  const [x, y] = footOf(place), node = view.nodes[place], { pitch, across } = grid, i = Math.max(warmDots(node) + offset, 0);
  if (!pitch) return [x, y - barFor(node.warm || node.left)];
  return [x + (i % across - (across - 1) / 2) * pitch, y - (Math.floor(i / across) + .5) * pitch - 1];
}

function showPicture() {
  if (!view || !showsPool()) return;
  const style = getComputedStyle(canvas);
  colours = { font: style.fontFamily };
  for (const name of ["home", "info", "moved", "warn", "error", "soft", "ink", "line", "faint", "card", "focus"]) colours[name] = style.getPropertyValue("--" + name);
  layOut();
  const unit = !grid.pitch ? "a bar is a node" : "a dot is " + (grid.unit > 1 ? count(grid.unit, "key") : "a key");
  setText($("pictureTitle"), view.groups ? "Connections by node" : "Keys by node");
  setText($("unit"), view.groups ? "" : `${about(view.totals.about)}${count(view.totals.keys, "key")}; ${unit}`);
  draw();
}

function draw() {
  cancelAnimationFrame(nextFrame);
  if (!view || !showsPool()) return;
  const now = performance.now();
  canvas.width = Math.round(grid.width * devicePixelRatio);
  canvas.height = Math.round(grid.height * devicePixelRatio);
  pen.scale(devicePixelRatio, devicePixelRatio);
  pen.textAlign = "center";
  pen.font = "500 12px " + colours.font;

  if (replay?.until < now) replay = null;
  flights = flights.filter(f => now < f.start + FLIGHT_MS && grid.places.has(f.to));
  const awaited = new Map();
  for (const f of flights) awaited.set(f.to, (awaited.get(f.to) ?? 0) + 1);
  const names = grid.labels && shortNames();
  view.nodes.forEach((node, place) => {
    const [x, y] = footOf(place), chosen = node.id === selected.node;
    if (chosen || place === hovered) {
      pen.beginPath();
      pen.roundRect(x - grid.w / 2 + .5, y + grid.foot - grid.h + .5, grid.w - 1, grid.h - 1, grid.labels ? 6 : 2);
      fill("faint");
      if (chosen) stroke("focus", 1.5);
    }
    if (view.groups) drawLoad(node, x, y, names[place]);
    else if (grid.pitch) drawColumn(node, place, awaited.get(node.id) ?? 0, names[place]);
    else drawBar(node, x, y);
  });
  if (replay) drawRoutes(replay.move);
  else if (!grid.labels && hovered < 0 && !selected.node) drawTags();
  for (const f of flights) drawFlight(f, clamp((now - f.start) / FLIGHT_MS, 0, 1));
  showCaption();
  if (flights.length) nextFrame = requestAnimationFrame(draw);
}

function fill(colour) {
  pen.fillStyle = colours[colour];
  pen.fill();
}

function stroke(colour, width = 1, dashes = []) {
  pen.strokeStyle = colours[colour];
  pen.lineWidth = width;
  pen.setLineDash(dashes);
  pen.stroke();
}

function box(colour, ...rect) {
  pen.fillStyle = colours[colour];
  pen.fillRect(...rect);
}

function label(colour, text, x, y, width = grid.w - 2) {
  pen.fillStyle = colours[colour];
  pen.fillText(text, x, y, width);
}

function drawDiamond(x, y) {
  const r = Math.max(grid.pitch * .48, 3);
  pen.beginPath();
  for (const [dx, dy] of [[0, -r], [r, 0], [0, r], [-r, 0]]) pen.lineTo(x + dx, y + dy);
  fill("moved");
}

function drawColumn(node, place, awaited, name) {
  const [x, y] = footOf(place), { pitch, across } = grid, tone = toneOf(node), lost = tone === "error";
  const warm = warmDots(node), own = warm - dotsFor(node.moved_here), all = warm + dotsFor(node.left);
  for (let i = 0; i < all; i++) {
    const seat = seatOf(place, i - warm), hollow = lost || i >= warm;
    if (!hollow && i >= own) {
      if (i < warm - awaited) drawDiamond(...seat);
      continue;
    }
    pen.beginPath();
    pen.arc(...seat, pitch * .39 - (hollow ? .6 : 0), 0, 2 * Math.PI);
    if (hollow) stroke(tone || "soft");
    else fill("home");
  }
  const width = across * pitch + 6, height = Math.max(Math.ceil(all / across), 1) * pitch + 4, perch = Math.max(width, grid.w * .6);
  if (tone) {
    pen.beginPath();
    pen.roundRect(x - width / 2, y - height, width, height + 2, 5);
    stroke(tone, 1.25, lost ? [] : [4, 3]);
  } else box("line", x - perch / 2, y + 1, perch, 2);
  if (!name) return;
  label(tone || "soft", name, x, y + 18);
  label(tone || "ink", tone ? node.state : keyFigure(node.warm), x, y - height - 5);
}

function drawBar(node, middle, y) {
  const width = Math.max(Math.floor(grid.w * .75), 1), x = Math.round(middle - width / 2), tone = toneOf(node), { room } = grid;
  if (tone !== "error") {
    const own = barFor(node.warm - node.moved_here), moved = Math.max(barFor(node.moved_here), 3);
    box("faint", x, y - room, width, room);
    pen.globalAlpha = .6; // so that the few exceptions stand out
    box("home", x, y - own, width, own);
    pen.globalAlpha = 1;
    if (node.moved_here) box("moved", x, y - own - moved - 1, width, moved);
  }
  if (!tone) return;
  pen.beginPath();
  pen.rect(x, y - room, width, room);
  if (tone === "error") for (const [dx, dy] of [[width, 0], [0, 0], [width, room]]) pen.lineTo(x + dx, y - dy);
  stroke(tone, 1.25);
}

// Draws a node's connections. Its largest groups are blocks at the bottom, and all others are one pale block above them.
function drawLoad(node, middle, y, name) {
  const width = clamp(Math.floor(grid.w * .6), 1, 120), x = Math.round(middle - width / 2), tone = toneOf(node), height = barFor(node.open);
  pen.globalAlpha = .4;
  box("home", x, y - height, width, height);
  pen.globalAlpha = 1;
  let below = 0;
  for (const group of view.groups.largest ?? []) {
    if (group.node !== node.id || group.split) continue; // the view does not report where the parts of a split group are
    const size = Math.min(barFor(group.connections), height - below), text = printable(group.name);
    below += size;
    box("info", x, y - below, width, size);
    if (size >= 3) box("card", x, y - below, width, 1);
    if (size >= 16 && pen.measureText(text).width < width - 4) label("card", text, middle, y - below + size / 2 + 5);
  }
  const overhang = Math.min(grid.w * .1, 10), shareY = y - barFor(node.share);
  if (node.share) {
    pen.beginPath();
    for (const [from, to] of name ? [[x - overhang, x], [x + width, x + width + overhang]] : []) pen.rect(from, shareY - 1, to - from, 2);
    fill("ink");
    pen.beginPath();
    pen.moveTo(x, shareY);
    pen.lineTo(x + width, shareY);
    stroke("ink", 1, name ? [3, 3] : []);
  }
  if (tone) {
    pen.beginPath();
    pen.rect(x - 2, y - height - 2, width + 4, height + 4);
    stroke(tone, 2, tone === "error" ? [] : [4, 3]);
  } else box("line", x, y + 1, width, 2);
  if (!name) return;
  const figure = whole(node.open), note = tone ? node.state : node.share ? ofShare(node) : "", both = `${figure} · ${note}`;
  label(tone || "soft", name, middle, y + 18);
  label(tone || "ink", note && pen.measureText(both).width < grid.w - 4 ? both : tone ? note : figure, middle, Math.min(y - height, shareY) - 8);
}

// When names do not fit, labels up to five nodes that are not healthy, unless a label might cover another such node.
function drawTags() {
  const troubled = view.nodes.filter(toneOf);
  for (const node of troubled.length <= 5 ? troubled : []) {
    const [x, foot] = footOf(grid.places.get(node.id)), text = printable(`${node.id} ${node.state}`), width = pen.measureText(text).width + 12;
    const middle = x + (x < grid.width / 2 ? 1 : -1) * (grid.w / 2 + 2 + width / 2), y = Math.max(foot - grid.room / 2, 10);
    if (troubled.some(other => other !== node && Math.abs(footOf(grid.places.get(other.id))[1] - foot) < 20)) continue;
    pen.beginPath();
    pen.roundRect(middle - width / 2, y - 9, width, 18, 4);
    fill(toneOf(node));
    label("card", text, middle, y + 4, width);
  }
}

// Shortens names that are too wide: drops the words common to all names, then leading characters.
function shortNames() {
  const fits = name => pen.measureText(name).width <= grid.w - 4;
  const names = view.nodes.map(node => printable(node.id));
  if (names.every(fits)) return names;
  const words = names.map(name => name.split(/\b/));
  for (const end of [0, -1]) {
    while (words.every(w => w.length > 1 && w.at(end) === words[0].at(end))) words.forEach(w => w.splice(end, 1));
  }
  return words.map(w => {
    let name = w.join("").slice(-60);
    while (name.length > 2 && !fits(name)) name = "…" + name.slice(2);
    return name;
  });
}

// Returns the start, control point and end of a curve. Keys from a removed node enter from the top.
function route(from, fromSeat, to, toSeat) {
  const a = grid.places.has(from) ? seatOf(grid.places.get(from), fromSeat) : [grid.width / 2, 0], b = seatOf(grid.places.get(to), toSeat);
  return [a, [(a[0] + b[0]) / 2, Math.max(Math.min(a[1], b[1]) - 40 - Math.abs(a[0] - b[0]) / 4, 0)], b];
}

function drawFlight(f, time) {
  const [a, via, b] = route(f.from, f.fromSeat, f.to, f.toSeat), t = time * time * (3 - 2 * time);
  drawDiamond(...[0, 1].map(i => (1 - t) ** 2 * a[i] + 2 * t * (1 - t) * via[i] + t * t * b[i]));
}

const leftDots = id => dotsFor(view.nodes[grid.places.get(id)]?.left) || 1;

function drawRoutes(move) {
  pen.beginPath();
  for (const from of move.from) for (const to of move.to) {
    if (from.node === to.node || !grid.places.has(to.node)) continue;
    const [a, via, b] = route(from.node, leftDots(from.node) - 1, to.node, -1);
    pen.moveTo(...a);
    pen.quadraticCurveTo(...via, ...b);
  }
  stroke("moved", 1, [2, 3]);
}

function fly(sources, targets) {
  if (reducedMotion.matches) return;
  const now = performance.now();
  for (const { node: to, keys } of targets) {
    const dots = grid.pitch ? dotsFor(keys) : 1;
    for (let i = 0; i < dots && flights.length < MAX_FLIGHTS; i++) {
      const n = flights.length, from = sources[n % sources.length]?.node;
      flights.push({ from, to, fromSeat: n % leftDots(from), toSeat: i - dots, start: now + (i + Math.random()) / dots * 700 });
    }
  }
}

function flyNewMoves(old) {
  const move = view.moves.find(m => !old.moves.some(o => o.time === m.time && o.keys >= m.keys));
  if (!move) return;
  const gains = view.nodes.map((node, i) => ({ node: node.id, keys: node.moved_here - old.nodes[i].moved_here }));
  fly(move.from, gains.filter(gain => gain.keys > 0));
}

function replayMove(move) {
  if (view.groups || view.tenants) return toast("This kind of pool has no replay.");
  if (!move) return toast("No key has moved in the last hour.");
  flights = [];
  replay = { move, until: performance.now() + REPLAY_MS };
  setText($("spoken"), move.text);
  fly(move.from, move.to);
  canvas.scrollIntoView({ block: "nearest" });
  draw();
}

function showCaption() {
  const node = view.nodes[hovered] ?? selectedNode();
  const hint = view.groups ? "Percentages are of each node's share."
    : view.totals.about ? "Heights are estimated from a sample, so they vary slightly." : "Keys that moved stay marked for an hour.";
  setText($("caption"), replay ? `Replay of ${clock(replay.move.time)}: ${replay.move.text}`
    : node ? describeNode(node) : hint + " Click a node, or select one with ← and →.");
}

