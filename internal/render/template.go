package render

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"text/template"

	"roost/internal/core"
)

// maxTemplateOutput limits a template's output, because nested loops grow quickly.
const maxTemplateOutput = 64 << 20

// The data passed to templates. Users' templates depend on the field names, which are listed by
// "roost render template --help".
type (
	templateData struct {
		Listeners []templateListener
		Pools     []*templatePool
		Mark      string
		IPv6      bool
		Nginx     int

		Thumbprint string

		routes []*templateRoute
		broken RuleErrors // rules that routes lacks
	}
	templateListener struct {
		Name string
		templateAddress
		Certificates []templateCertificate
		RedirectPort uint16
		Routes       []*templateRoute
	}
	templateCertificate struct {
		Cert, Key string
		Names     []string
	}
	templateRoute struct {
		Name       string
		Hosts      []string
		PathRegexp string
		Pool       *templatePool
	}
	templatePool struct {
		Name  string
		TLS   bool
		Nodes []templateNode
	}
	templateNode struct {
		Name string
		templateAddress
		Weight int
	}
	templateAddress struct {
		Address, Host string
		Port          int
	}
)

// Routes returns the routes of all listeners, including those that the program does not serve. It
// fails if that would drop a rule.
func (d *templateData) Routes() ([]*templateRoute, error) {
	if len(d.broken) > 0 {
		return nil, d.broken
	}
	return d.routes, nil
}

const notInTemplates = "templates cannot express this rule"

// checkTemplateListeners returns an error if a listener that the program serves has a rule that must
// not be dropped.
func checkTemplateListeners(cfg *core.Config) error {
	var broken RuleErrors
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if setting := mandatoryHeaders(&l.Settings.Headers); setting != "" {
			broken.add(l, nil, setting, notInTemplates)
		}
		for _, r := range l.Routes {
			if hasConditions(&r.Match) {
				broken.leaveOut(cfg, r, notInTemplates)
			} else {
				broken.omit(r, notInTemplates)
			}
		}
	}
	if len(broken) > 0 {
		return broken
	}
	return nil
}

// ParseTemplate parses a user's template. Errors include the file name and line.
func ParseTemplate(r *core.Render) (*template.Template, error) {
	if strings.TrimSpace(r.Template) == "" { // can happen while an editor saves the file
		return nil, fmt.Errorf("template: %s is empty", r.TemplateFile)
	}
	return template.New(r.TemplateFile).Funcs(template.FuncMap{"join": strings.Join}).Parse(r.Template)
}

func fromTemplate(r *core.Render, cfg *core.Config, m Machine) (*Output, error) {
	t, err := ParseTemplate(r)
	if err != nil {
		return nil, err
	}
	if err := checkTemplateListeners(cfg); err != nil {
		return nil, err
	}
	out := &Output{}
	var text boundedBuffer
	data := newTemplateData(&writer{notes: &out.Notes}, splitPaths(splitPorts(cfg)), &m)
	data.IPv6 = !m.NoIPv6
	data.Nginx = m.Nginx
	if isPlain(m.Automatic.Thumbprint, "-_") {
		data.Thumbprint = m.Automatic.Thumbprint
	}
	if err := t.Execute(&text, data); err != nil {
		return nil, err
	}
	out.Text = text.buffer.Bytes()
	out.HasSecrets = hasSecrets(out.Text, cfg)
	out.Mark = fmt.Sprintf("%x", sha256.Sum256(out.Text)) + m.TLSVersion
	if bytes.Contains(out.Text, []byte(markPlaceholder)) {
		out.setMark(out.Text, m.TLSVersion)
		for i := range cfg.Listeners {
			out.addListener(&cfg.Listeners[i])
		}
	}
	return out, nil
}

type boundedBuffer struct{ buffer bytes.Buffer }

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if b.buffer.Len()+len(p) > maxTemplateOutput {
		return 0, fmt.Errorf("template: the output is more than %d MiB", maxTemplateOutput>>20)
	}
	return b.buffer.Write(p)
}

func newTemplateData(w *writer, cfg *core.Config, m *Machine) *templateData {
	data := &templateData{Mark: markPlaceholder}
	pools := make([]*templatePool, len(cfg.Pools))
	names := safeNames("", len(pools), func(i int) string { return string(cfg.Pools[i].ID) })
	for _, i := range byName(cfg.Pools, func(p *core.Pool) string { return string(p.ID) }) {
		pools[i] = &templatePool{Name: names[i], TLS: cfg.Pools[i].Settings.TLS != nil}
		nodes := nodesOf(w, &cfg.Pools[i], "", nginxScale(), false)
		for j, name := range nodeNames(nodes) {
			pools[i].Nodes = append(pools[i].Nodes, templateNode{name, nodes[j].forTemplate(), nodes[j].weight})
		}
		data.Pools = append(data.Pools, pools[i])
	}
	routes := map[string][]*templateRoute{} // by name; one for each path
	names = safeNames("", len(cfg.Routes), func(i int) string { return cfg.Routes[i].Name })
	for i, r := range cfg.Routes {
		data.broken.omit(r, "the template uses .Routes, which cannot express this rule; use the Routes of each of .Listeners")
		if route := newTemplateRoute(w, r); route != nil && int(r.Pool) < len(pools) {
			route.Name = names[i]
			route.Pool = pools[r.Pool]
			data.routes = append(data.routes, route)
			routes[r.Name] = append(routes[r.Name], route)
		}
	}
	names = safeNames("", len(cfg.Listeners), func(i int) string { return cfg.Listeners[i].Name })
	for _, i := range byName(cfg.Listeners, func(l *core.Listener) string { return l.Name }) {
		noteIgnoredInTemplates(w, &cfg.Listeners[i])
		if l, ok := newTemplateListener(names[i], &cfg.Listeners[i], m.certificatesOf(w, &cfg.Listeners[i]), routes); ok {
			data.Listeners = append(data.Listeners, l)
		} else {
			w.note("", "listener %s is left out: its address or its certificates cannot be rendered", cfg.Listeners[i].Name)
		}
	}
	return data
}

func noteIgnoredInTemplates(w *writer, l *core.Listener) {
	if h := &l.Settings.Headers; len(h.Request)+len(h.Response) > 0 {
		w.note("", "listener %s: the headers that it adds are not available to templates", l.Name)
	}
	if l.Settings.ErrorPage != "" {
		w.note("", "listener %s: error_page is not available to templates", l.Name)
	}
}

func newTemplateListener(name string, l *core.Listener, certs []certificate, routes map[string][]*templateRoute) (templateListener, bool) {
	e, ok := parseEndpoint(l.Address)
	listener := templateListener{Name: name, templateAddress: e.forTemplate(), RedirectPort: l.Settings.RedirectPort}
	for _, c := range certs {
		names := slices.DeleteFunc(slices.Clone(c.names), func(name string) bool { return !isHost(name) })
		listener.Certificates = append(listener.Certificates, templateCertificate{c.Cert, c.Key, names})
	}
	for i, r := range l.Routes {
		if i == 0 || r.Name != l.Routes[i-1].Name {
			listener.Routes = append(listener.Routes, routes[r.Name]...)
		}
	}
	return listener, ok && arePaths(certs)
}

// newTemplateRoute converts a route for templates. It returns nil if the result would match more
// requests than the route does in Roost.
func newTemplateRoute(w *writer, r *core.Route) *templateRoute {
	expr, ok := pathRegexp(&r.Match, func(_ int, what string) string { return what })
	if mandatoryRule(r) != "" {
		return nil // an error, if the template would need it
	}
	if r.Reply != nil {
		w.note("", "route %s is left out: templates support only routes with a pool", r.Name)
		return nil
	}
	if !onlyForwards(r) {
		w.note("", "route %s: the headers that it adds are not available to templates", r.Name)
	}
	if !ok || hasConditions(&r.Match) {
		w.note("", "route %s is left out: templates support only routes that match by host and plain path", r.Name)
		return nil
	}
	var hosts []string
	for _, host := range r.Match.Hosts {
		if host := strings.ToLower(host); isHost(host) {
			hosts = append(hosts, host)
		} else {
			w.note("", "route %s: its host %s cannot be rendered", r.Name, host)
		}
	}
	if len(hosts) == 0 && len(r.Match.Hosts) > 0 {
		return nil
	}
	slices.Sort(hosts)
	return &templateRoute{Hosts: slices.Compact(hosts), PathRegexp: expr}
}

func (e endpoint) forTemplate() templateAddress {
	if e.path != "" {
		return templateAddress{Address: "unix:" + e.path}
	}
	return templateAddress{e.String(), strings.Trim(e.host, "[]"), e.port}
}
