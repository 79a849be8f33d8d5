// Lists what is wrong with the looks of the page, or of its open dialog: text that overlaps, sticks out, or has too little contrast.
(async () => {
  for (let i = 0; i < 2; i++) await new Promise(requestAnimationFrame);
  const faults = [], boxes = [], root = document.documentElement;
  if (root.scrollWidth > root.clientWidth) faults.push(`the page is ${root.scrollWidth} pixels wide`);

  // WCAG 2: relative luminance.
  const luminance = colour => {
    const [r, g, b] = /^rgb\((\d+), (\d+), (\d+)\)$/.exec(colour).slice(1).map(c => c / 255).map(c => c <= .04045 ? c / 12.92 : ((c + .055) / 1.055) ** 2.4);
    return .2126 * r + .7152 * g + .0722 * b;
  };
  const checkContrast = (what, a, b, least) => {
    const ratio = (luminance(a) + .05) / (luminance(b) + .05);
    if (Math.max(ratio, 1 / ratio) < least) faults.push(`${what}: too little contrast, ${a} on ${b}`);
  };
  const intersect = (a, b) => ({ left: Math.max(a.left, b.left), right: Math.min(a.right, b.right), top: Math.max(a.top, b.top), bottom: Math.min(a.bottom, b.bottom) });
  const hasArea = box => box.right - box.left > 1 && box.bottom - box.top > 1;

  const texts = document.createTreeWalker(document.querySelector("dialog[open]") ?? document.body, NodeFilter.SHOW_TEXT), range = new Range();
  while (texts.nextNode() && boxes.length < 1000) {
    const node = texts.currentNode, text = node.data.trim(), parent = node.parentElement, around = [];
    if (!text || !parent.checkVisibility()) continue;
    for (let e = parent; e; e = e.parentElement) around.push([e, getComputedStyle(e)]);
    checkContrast(text, around[0][1].color, around.map(([, style]) => style.backgroundColor).find(c => c !== "rgba(0, 0, 0, 0)"), 4.5);
    if (parent.id === "toast") continue; // it floats
    range.selectNode(node);
    const frame = parent.closest("td, th, .card, dialog, body").getBoundingClientRect();
    for (let box of range.getClientRects()) {
      for (const [e, style] of around) if (style.overflow !== "visible") box = intersect(box, e.getBoundingClientRect());
      if (!hasArea(box)) continue;
      if (box.left < frame.left - 1 || box.right > frame.right + 1) faults.push(`${text} sticks out`);
      for (const other of boxes) if (other.node !== node && hasArea(intersect(box, other.box))) faults.push(`${text} overlaps ${other.text}`);
      boxes.push({ node, text, box });
    }
  }
  if (boxes.length < 3) faults.push("there is hardly any text");

  // The picture's text and marks are not in the document.
  const colour = name => Object.assign(new Option().style, { color: getComputedStyle(root).getPropertyValue("--" + name) }).color;
  for (const ink of ["ink", "soft", "warn", "error"]) for (const paper of ["card", "faint"]) checkContrast(ink, colour(ink), colour(paper), 4.5);
  for (const mark of ["home", "moved"]) checkContrast(mark, colour(mark), colour("card"), 3);
  return faults.slice(0, 10);
})()
