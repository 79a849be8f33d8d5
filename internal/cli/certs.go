package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

func certsCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "certs",
		Short: "List certificates; renew an automatic one",
		Long: "Certs lists the listeners' certificates with their issuers and expiry, and for automatic ones the next renewal.\n" +
			"Failed orders follow, with the authority's message.",
		Example: "  roost certs\n  roost certs renew wiki.example.com\n  roost certs -o json | jq '.acme.certificates[] | select(.error)'",
		Args:    verbs,
	}
	o.register(cmd.PersistentFlags())
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		all, err := c.Certificates(cmd.Context())
		if err != nil {
			return err
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), all)
		}
		return showCertificates(cmd.OutOrStdout(), all, reportTime(cmd.Context()))
	})
	cmd.AddCommand(&cobra.Command{
		Use:   "renew NAME",
		Short: "Order an automatic certificate now",
		Long: "Renew orders the certificate for a name now, even if it is not due or a failed order is backing off. The hourly limit\n" +
			"still applies, and so do the authority's limits. You can run it on any balancer. It does not wait for the result.",
		Args:              arguments(1, 1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
			s, err := c.RenewCertificate(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if o.output == "json" {
				return asJSON(cmd.OutOrStdout(), s)
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), line("the order for %s is due now; 'roost certs' shows the result", s.Name))
			return err
		}),
	})
	return cmd
}

func showCertificates(w io.Writer, all *api.Certificates, now time.Time) error {
	var rows [][]string
	var failures strings.Builder
	if all.ACME != nil {
		for i := range all.ACME.Certificates {
			c := &all.ACME.Certificates[i]
			rows = append(rows, []string{c.Name, cmp.Or(c.Issuer, "-"), expiry(c.NotAfter, now), nextOrder(c, now)})
			if c.Error != "" {
				fmt.Fprintf(&failures, "  %s\n", line("%s: %s", c.Name, c.Error))
			}
		}
	}
	for _, f := range all.Files {
		rows = append(rows, []string{cmp.Or(human.FirstFew(f.Names), "-"), cmp.Or(f.Issuer, "-"), expiry(&f.NotAfter, now), "by replacing " + f.File})
	}
	if len(rows) == 0 {
		_, err := fmt.Fprintln(w, "no certificates")
		return err
	}
	if err := table(w, []string{"NAME", "ISSUER", "EXPIRES", "RENEWAL"}, rows); err != nil || failures.Len() == 0 {
		return err
	}
	_, err := fmt.Fprintf(w, "\nFailed orders:\n%s", &failures)
	return err
}

func expiry(at *time.Time, now time.Time) string {
	switch {
	case at == nil:
		return "-"
	case now.After(*at):
		return at.UTC().Format(time.DateOnly) + ", expired"
	}
	return at.UTC().Format(time.DateOnly) + ", in " + human.Age(at.Sub(now))
}

func nextOrder(c *core.AutoCertStatus, now time.Time) string {
	when := "due now"
	if c.Throttled {
		when = "waiting for the hourly limit"
	} else if c.NextOrder != nil && c.NextOrder.After(now) {
		when = "in " + human.Age(c.NextOrder.Sub(now))
	}
	if c.Error != "" {
		return "failed; retry " + when
	}
	return when
}

// showACME sums up the automatic certificates in one line.
func showACME(b *strings.Builder, s *core.ACMEStatus, now time.Time) {
	if s == nil {
		return
	}
	valid := 0
	for i := range s.Certificates {
		if s.Certificates[i].IsValid(now) {
			valid++
		}
	}
	fmt.Fprintf(b, "automatic certificates: %s of %s valid\n", human.Thousands(valid), human.Thousands(len(s.Certificates)))
}
