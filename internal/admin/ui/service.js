// The screen of a local service.

function showService() {
  const { service } = view, output = $("output"), since = Date.parse(service.since) > 0 && "for " + duration(secondsSince(service.since));
  showFigures([
    ["Service " + service.id, service.state, levelTone(service), since],
    ["Instances", whole(service.instances)], ["Connections", whole(service.connections)],
  ]);
  setChildren($("serviceFacts"), service.facts ?? [], fact => fact.name, () => element("div", {}, element("dt"), element("dd")), (row, fact) => {
    setText(row.firstChild, fact.name);
    setProse(row.lastChild, fact.text);
  });

  // Follow new output, unless the reader has scrolled up.
  const atEnd = output.scrollHeight - output.scrollTop - output.clientHeight < 8;
  setLines(output, service.output ?? []);
  if (atEnd) output.scrollTop = output.scrollHeight;
  setText($("noOutput"), service.no_output ?? "");
}
