package config

import (
	"net/netip"
	"net/url"
	"strings"

	"roost/internal/core"
)

func isHTTPURL(text string) bool {
	scheme, _, ok := strings.Cut(lowerASCII(strings.Trim(text, spaces)), "://")
	return ok && (scheme == "http" || scheme == "https")
}

// callback reads a URL that Roost calls. Diagnostics never quote the URL, because it may contain
// secrets.
func (d *decoder) callback(v value) string {
	text, ok := d.text(v)
	if !ok {
		return ""
	}
	text = strings.Trim(text, spaces)
	u, err := url.Parse(text)
	switch {
	case !isHTTPURL(text):
		d.fail(v, CodeValue, "", "the URL must begin with http:// or https://")
	case err != nil || strings.ContainsAny(text, spaces+"#") || strings.Contains(u.RequestURI(), "@"):
		d.fail(v, CodeValue, "percent-encode spaces, and any of / ? # % @ in a password or a value", "this is not a valid URL")
	case u.Hostname() == "" || (u.Port() != "" && !isPort(u.Port())):
		d.fail(v, CodeValue, "", "the URL needs a host, and its port must be from 1 to 65535")
	default:
		if ip, err := netip.ParseAddr(u.Hostname()); err == nil && core.Forbidden(ip) {
			d.fail(v, CodeForbidden, "", "%s is a link-local or metadata address, which could expose credentials", ip)
		}
		shown := hideURLSecrets(text)
		v.setEffective(shown)
		if shown != text && v.effective != nil {
			// Loading the effective configuration without this variable fails with a clear error.
			v.effective.Value = strings.ReplaceAll(v.effective.Value, secretPlaceholder, "${URL_SECRET}")
			v.addComment("credentials and query are not shown")
		}
		return text
	}
	return ""
}

// secretPlaceholder is the placeholder for a secret. No valid URL contains it.
const secretPlaceholder = "\x00"

// hideURLSecrets replaces a valid URL's credentials, and its query values other than {key}, with
// secretPlaceholder.
func hideURLSecrets(text string) string {
	text, query, hasQuery := strings.Cut(text, "?")
	if at := strings.LastIndexByte(text, '@'); at >= 0 {
		text = text[:strings.Index(text, "://")] + "://" + secretPlaceholder + text[at:]
	}
	if !hasQuery {
		return text
	}
	params := strings.Split(query, "&")
	for i, p := range params {
		if val := p[strings.IndexByte(p, '=')+1:]; val != "" && val != "{key}" {
			params[i] = strings.TrimSuffix(p, val) + secretPlaceholder
		}
	}
	return text + "?" + strings.Join(params, "&")
}
