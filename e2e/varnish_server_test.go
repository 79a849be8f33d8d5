package e2e

import (
	"os/exec"
	"testing"
)

// purgingVCL takes the address of the origin.
const purgingVCL = `vcl 4.1;
backend origin { .host = "%s"; }
sub vcl_recv {
	if (req.method == "PURGE") { return (purge); }
	if (req.method == "BAN") {
		ban("req.url ~ " + req.url);
		return (synth(200));
	}
}
`

func startVarnish(t testing.TB, addr, vcl string) *child {
	t.Helper()
	return start(t, exec.Command(program(t, "varnishd"), "-F", "-j", "none", "-T", "none", "-a", addr, "-f", vcl, "-n", shortDir(t),
		"-s", "malloc,8m", "-p", "vsl_space=1m", "-p", "thread_pool_min=10"))
}
