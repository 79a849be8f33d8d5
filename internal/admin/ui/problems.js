// The list of problems, which is on every screen.

// A short list has no title, and its first entry continues the headline instead of repeating it.
const isShortList = () => view.problem_count <= 3;

// Returns the screen that shows more about a problem's subject.
function screenOfSubject({ kind, name }) {
  if (kind === "pool" || kind === "service") return screenOf({ [kind]: name });
  return ["listener", "certificate", "member"].includes(kind) ? OVERVIEW : "";
}

function createProblem() {
  const advice = element("p", { className: "soft" }, element("span"), " ", element("span"), " ", element("a"));
  return element("li", {}, element("b"), element("div", {}, element("p"), advice, element("ul", { className: "lines" })));
}

function fillProblem(row, problem, i) {
  const [badge, { children: [sentence, { children: [since, fix, link] }, details] }] = row.children;
  const { severity, subject } = problem, target = screenOfSubject(subject);
  setText(badge, severity === "error" ? "Error" : "Warning", "badge " + severity);
  setProse(sentence, i === 0 && isShortList() && view.headline.text.includes(problem.text) ? "" : problem.text);
  setText(since, Date.parse(problem.since) > 0 ? `Began ${duration(secondsSince(problem.since))} ago.` : "");
  since.title = new Date(problem.since).toLocaleString();
  setProse(fix, problem.fix);
  setLink(link, target === screenOfView(view) ? "" : target);
  setText(link, !link.hash ? "" : target === OVERVIEW ? "Open the overview" : `Open ${subject.kind} ${subject.name}`);
  setLines(details, problem.details ?? []);
}

function showProblems() {
  const unlisted = view.problem_count - view.problems.length;
  $("problemCard").hidden = !view.problems.length;
  setText($("problemsTitle"), count(view.problem_count, "problem") + (unlisted > 0 ? `; run 'roost status' for the ${whole(unlisted)} not listed here` : ""),
    isShortList() ? "unseen" : "");
  setChildren($("problems"), view.problems, p => p.code + JSON.stringify(p.subject), createProblem, fillProblem);
}
