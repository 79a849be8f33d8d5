// The panels of a pool that keeps data. Its tenants stay on their nodes, so it has no chart of warm keys.

function showTenants() {
  const { tenants, totals } = view;
  showFigures([
    ["Tenants", tenants.listed ? whole(tenants.listed) : "–", "", tenants.placement], ["Held", whole(tenants.held_count), tenants.held_count && "warn"],
    ["Requests/s", number(totals.rate)], ["Errors", percent(totals.errors), totals.errors && "error"],
  ]);
  const unlisted = tenants.held_count - tenants.held.length;
  setLines($("held"), tenants.held.map(({ name, node, since }) => `${name} on ${node}, for ${duration(secondsSince(since))}`));
  setText($("noHeld"), !tenants.held_count ? "No tenant is held." : unlisted ? `And ${whole(unlisted)} more.` : "");
  showKeys();
}
