package admin

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// InCertificate is the path parameter that names an automatic certificate.
type InCertificate struct {
	Name string `path:"name" doc:"host name of the certificate" example:"wiki.example.com"`
}

// certificateRoutes registers the routes for certificates. None of them returns a private key.
func (r *router) certificateRoutes() {
	o := r.options
	add(r, http.MethodGet, "/certificates", "certificates", "The automatic certificates and the certificate files", o.Status != nil, nil,
		func(context.Context, *noInput) (*answer[api.Certificates], error) {
			s := o.Status()
			return &answer[api.Certificates]{api.Certificates{ACME: s.ACME, Files: certificateFiles(s.Listeners)}}, nil
		})
	add(r, http.MethodPost, "/certificates/{name}/renew", "renew-certificate", "Order an automatic certificate now", o.Status != nil && o.RenewCertificate != nil,
		[]int{http.StatusServiceUnavailable},
		func(ctx context.Context, in *InCertificate) (*answer[core.AutoCertStatus], error) {
			name := strings.ToLower(strings.TrimSuffix(in.Name, "."))
			if err := o.RenewCertificate(ctx, name); err != nil {
				return nil, failed(err, http.StatusInternalServerError, api.CodeInternal)
			}
			if acme := o.Status().ACME; acme != nil {
				if i := slices.IndexFunc(acme.Certificates, func(c core.AutoCertStatus) bool { return c.Name == name }); i >= 0 {
					return &answer[core.AutoCertStatus]{acme.Certificates[i]}, nil
				}
			}
			return &answer[core.AutoCertStatus]{core.AutoCertStatus{Name: name}}, nil // a reload has just removed the name
		}, func(op *huma.Operation, _ *operation) {
			op.Description = "Can be called on any balancer, and returns before the order is placed. It skips the backoff after a failure, but not the hourly limit."
		})
}

// certificateFiles lists each file once, with the listeners that use it.
func certificateFiles(listeners []core.ListenerStatus) (files []api.CertificateFile) {
	places := map[string]int{}
	for i := range listeners {
		for _, c := range listeners[i].Certificates {
			if _, ok := places[c.File]; !ok {
				places[c.File] = len(files)
				files = append(files, api.CertificateFile{CertStatus: c})
			}
			if f := &files[places[c.File]]; !slices.Contains(f.Listeners, listeners[i].Name) {
				f.Listeners = append(f.Listeners, listeners[i].Name)
			}
		}
	}
	return files
}

// Agents choose names, so these metrics have no series per name.
var (
	acmeNamesDesc  = newDesc("acme_names", "Names that need an automatic certificate, by its state: valid, expired or missing.", "state")
	acmeFailsDesc  = newDesc("acme_names_failing", "Names whose last order of a certificate failed.")
	acmeExpiryDesc = newDesc("acme_expiry_seconds", "Earliest expiry time of the automatic certificates, in seconds since 1970. Absent if there is none.")
)

func collectACME(ch chan<- prometheus.Metric, s *core.ACMEStatus, now time.Time) {
	if s == nil {
		return
	}
	var valid, expired, missing, failing float64
	var first *time.Time
	for i := range s.Certificates {
		c := &s.Certificates[i]
		failing += boolValue(c.Error != "")
		switch {
		case c.NotAfter == nil:
			missing++
			continue
		case c.IsValid(now):
			valid++
		default:
			expired++
		}
		if first == nil || c.NotAfter.Before(*first) {
			first = c.NotAfter
		}
	}
	gauge(ch, acmeNamesDesc, valid, "valid")
	gauge(ch, acmeNamesDesc, expired, "expired")
	gauge(ch, acmeNamesDesc, missing, "missing")
	gauge(ch, acmeFailsDesc, failing)
	if first != nil {
		gauge(ch, acmeExpiryDesc, float64(first.Unix()))
	}
}
