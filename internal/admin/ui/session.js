// The login, the choice of a screen, and the stream that keeps the view up to date.

const STALE_MS = 4000, SILENCE_MS = 15000;

// If the browser blocks storage, the login lasts until the page is reloaded.
const tab = (() => { try { return sessionStorage; } catch { return {}; } })();

let view = null; // api.View
let chosenScreen = ""; // as in the URL's fragment; empty until the balancer has named the first screen
let overviewScroll = 0;
let readOnly = true;
let following = null; // AbortController that ends the stream and all retries
let staleTimer, lastUpdate, lastFailure;

async function request(method, path, { body, etag, signal = AbortSignal.timeout(30000), token = tab.token } = {}) {
  const headers = {};
  if (token) headers.Authorization = "Bearer " + token;
  if (body) headers["Content-Type"] = "application/json";
  if (etag) headers["If-Match"] = etag;
  const response = await fetch("api/v1" + path, { method, headers, signal, body: JSON.stringify(body), redirect: "error" })
    .catch(() => { throw new Error("the balancer does not respond"); });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  throw Object.assign(new Error(problem.detail ?? "status " + response.status), { status: response.status, code: problem.code });
}
const call = async (...args) => (await request(...args)).json();

const OVERVIEW = "overview";
const screenOf = ({ pool, service }) => service ? "service=" + encodeURIComponent(service) : pool ? "pool=" + encodeURIComponent(pool) : "";
const screenOfView = v => v.screen === OVERVIEW ? OVERVIEW : screenOf({ pool: v.pool, service: v.service?.id });

// Changes the screen without adding to the browser's history.
function redirect(screen) {
  history.replaceState(null, "", screen ? "#" + screen : location.pathname);
  chosenScreen = screen;
  follow();
}

// The URL's fragment is a screen, or the secret of a login link.
async function openLocation() {
  const fragment = location.hash.slice(1);
  chosenScreen = /^(overview|(pool|service)=[^&]*)$/.test(fragment) ? fragment : "";
  if (fragment && !chosenScreen) {
    history.replaceState(null, "", location.pathname);
    try {
      tab.token = (await call("POST", "/session", { body: { secret: fragment }, token: "" })).token;
    } catch (error) {
      const text = `The login failed: ${error.message}.`;
      if (!tab.token) return logOut(text);
      toast(text + " Your earlier login is still in use.");
    }
  }
  if (tab.token) follow();
  else logOut(tab.notice);
  delete tab.notice;
}

async function logInByToken(event) {
  event.preventDefault();
  const token = $("token").value.trim();
  $("token").value = "";
  try {
    await call("GET", "/session", { token });
    tab.token = token;
    follow();
  } catch (error) {
    logOut(error.status === 401 ? "That is not this balancer's token." : `The login failed: ${error.message}.`);
  }
}

function logOut(reason = "") {
  delete tab.token;
  stopFollowing();
  view = null;
  closeDialog();
  document.title = "Roost";
  document.body.className = "";
  $("main").hidden = $("stale").hidden = true;
  $("login").hidden = false;
  setText($("loginError"), reason);
  $("token").focus();
}

function stopFollowing() {
  following?.abort();
  clearTimeout(staleTimer);
}

// Browsers allow six connections per host across all tabs, so a hidden tab closes its stream.
async function follow() {
  stopFollowing();
  if (!tab.token) return;
  $("login").hidden = true;
  setText($("connection"), document.hidden ? "paused" : "connecting", "private");
  document.title = "Roost";
  if (document.hidden) return;
  const { signal } = following = new AbortController();
  staleTimer = setTimeout(showStale, STALE_MS);
  for (let pause = 250; !signal.aborted; pause = Math.min(pause * 2, 4000)) {
    try {
      await readStream(signal, (kind, data) => {
        pause = 250;
        queueMicrotask(() => signal.aborted || receive(kind, data)); // a rendering error must not be mistaken for a lost connection
      });
    } catch (error) {
      if (signal.aborted) return;
      if (error.status === 401) return logOut("This login has expired or was logged out, or the admin token has changed.");
      if (error.status === 404 && chosenScreen && chosenScreen !== OVERVIEW) {
        toast(`Returned to the first screen: ${error.message}.`);
        return redirect("");
      }
      lastFailure = error.status && error.message;
    }
    await new Promise(resolve => setTimeout(resolve, pause));
  }
}

// Reads server-sent events by fetch, because EventSource can't send a token.
async function readStream(stop, onEvent) {
  const attempt = new AbortController(), { signal } = attempt, abort = () => attempt.abort();
  stop.addEventListener("abort", abort, { signal });
  let silence = setTimeout(abort, SILENCE_MS);
  try {
    readOnly = Boolean((await call("GET", "/session", { signal })).read_only);
    const response = await request("GET", "/view/stream?" + (chosenScreen === OVERVIEW ? "overview=true" : chosenScreen), { signal });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", kind = ""; ;) {
      const { value, done } = await reader.read();
      if (done || signal.aborted) return;
      clearTimeout(silence);
      silence = setTimeout(abort, SILENCE_MS);
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      for (const line of lines) {
        if (line.startsWith("event: ")) kind = line.slice(7);
        if (line.startsWith("data: ")) onEvent(kind, JSON.parse(line.slice(6)));
      }
    }
  } finally {
    clearTimeout(silence);
    abort();
  }
}

const FIGURES = ["rate", "warm", "p50_ms", "p99_ms", "in_flight", "moved_here", "connections", "errors", "left", "open", "share", "groups"];
const TRAFFIC = ["rate", "errors", "connections"];

// Returns a copy of list with some entries replaced, and with the figures of others updated from rows.
function applyRows(list, replaced, rows, names) {
  list = Object.assign([...list], replaced);
  for (const [place, ...figures] of rows ?? []) {
    list[place] = { ...list[place] };
    names.forEach((name, i) => list[place][name] = figures[i] ?? 0);
  }
  return list;
}

function applyChange(old, change) {
  const nodes = applyRows(old.nodes, change.nodes, change.figures, FIGURES), items = applyRows(old.items, change.items, change.traffic, TRAFFIC);
  return { ...old, ...change.set, nodes, items };
}

function receive(kind, data) {
  if (kind !== "view" && kind !== "change") return;
  if (!chosenScreen && data.start === OVERVIEW) return redirect(OVERVIEW);
  const old = view;
  view = kind === "view" ? data : applyChange(old, data);
  for (const list of ["pools", "nodes", "keys", "moves", "events", "balancers", "problems", "items", "limited", "remarks", "pins"]) view[list] ??= [];
  for (const node of view.nodes) for (const name of FIGURES) node[name] ??= 0;
  chosenScreen ||= screenOfView(view);
  const switched = !old || screenOfView(old) !== screenOfView(view);
  if (switched) {
    if (old?.screen === OVERVIEW) overviewScroll = scrollY;
    selected = {};
    closeDialog();
    resetPicture();
  } else if (kind === "change" && !view.groups) flyNewMoves(old);
  showView();
  if (switched) scrollTo(0, view.screen === OVERVIEW ? overviewScroll : 0);
  lastUpdate = Date.now();
  lastFailure = "";
  clearTimeout(staleTimer);
  staleTimer = setTimeout(showStale, STALE_MS);
}

function showStale() {
  const age = view ? ` These figures are from ${clock(lastUpdate)}.` : "";
  setText($("stale"), `Not live: ${lastFailure || "the balancer does not respond"}.${age} Trying again…`);
  setText($("connection"), "stale", "private warn");
  $("stale").hidden = false;
  document.title = "Not live · Roost";
  staleTimer = setTimeout(showStale, STALE_MS);
}

