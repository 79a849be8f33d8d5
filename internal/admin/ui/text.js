// Text and DOM helpers. Data from the balancer is always inserted as text, never as markup.

const $ = id => document.getElementById(id);

// Control and bidirectional formatting characters could make one key look like another.
const printable = text => String(text).replace(/[\p{Cc}\p{Bidi_Control}]/gu, c => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"));

function element(tag, properties, ...children) {
  const e = Object.assign(document.createElement(tag), properties);
  e.append(...children.filter(Boolean).map(c => c instanceof Node ? c : printable(c)));
  return e;
}
const paragraph = (text, className = "") => element("p", { className }, text);
const button = (text, onclick, className = "") => element("button", { type: "button", onclick, className }, text);

// Skips unchanged values, so that selected text stays selected.
function setText(e, text, className = e.className) {
  text = printable(text);
  if (e.textContent !== text) e.textContent = text;
  if (e.className !== className) e.className = className;
}

// Like setText, but prevents line breaks at the hyphens and slashes of addresses, paths and flags.
function setProse(e, text, className = e.className) {
  text = printable(text);
  if (e.className !== className) e.className = className;
  if (e.textContent === text) return;
  e.replaceChildren(...text.split(/( +)/).map(word => /[-/]./.test(word) ? element("span", { className: "word" }, word) : word));
}

function setLines(list, lines) {
  let i = 0;
  setChildren(list, lines, () => i++, () => element("li"), (item, line) => setText(item, line));
}

// Without a screen, the link becomes plain text.
function setLink(a, screen) {
  if (!screen) a.removeAttribute("href");
  else if (a.hash !== "#" + screen) a.href = "#" + screen;
}

// Gives parent one child per item. Existing children are reused, which preserves the focus.
function setChildren(parent, items, identify, create, update) {
  const focused = document.activeElement;
  const old = new Map([...parent.children].map(child => [child.identity, child]));
  const children = items.map((item, i) => {
    const identity = identify(item), child = old.get(identity) ?? create();
    old.delete(identity);
    Object.assign(child, { identity, item });
    update(child, item, i);
    return child;
  });
  const wanted = new Set(children);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  let next = parent.firstElementChild;
  for (const child of children) {
    if (child === next) next = next.nextElementSibling;
    else parent.insertBefore(child, next);
  }
  if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
}

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 }).format;
const number = n => n > 0 && n < 9.95 ? n.toFixed(1) : whole(n);
const count = (n, noun) => `${whole(n)} ${noun}${n === 1 ? "" : "s"}`;
const about = sampled => sampled ? "about " : "";
const tilde = sampled => sampled ? "~" : ""; // short form of "about"
const percent = share => (share > 0 && share < .001 ? "< 0.1" : share ? (share * 100).toFixed(1) : "0") + "\u00a0%";
// Never rounds up to 100.
const sharePoints = share => share >= 1 ? "100" : Math.min(share * 100, 99.9).toFixed(1);
const latency = ms => !ms ? "–" : ms < .1 ? "< 0.1 ms" : ms < 1000 ? number(ms) + " ms" : number(ms / 1000) + " s";
const clock = time => new Date(time).toTimeString().slice(0, 8);
const clamp = (n, low, high) => Math.max(low, Math.min(n, high));

function duration(seconds) {
  if (seconds < 90) return whole(Math.max(seconds, 0)) + " s";
  if (seconds < 5400) return whole(seconds / 60) + " min";
  return seconds < 172800 ? whole(seconds / 3600) + " h" : whole(seconds / 86400) + " days";
}

