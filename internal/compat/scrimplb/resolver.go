package scrimplb

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"
)

// metadataTimeout is the timeout for EC2 metadata requests. In a container, the token request may
// get no response.
const metadataTimeout = 2 * time.Second

// resolve returns the address that a balancer publishes as a seed.
func resolve(ctx context.Context, resolver string) (netip.Addr, error) {
	switch resolver {
	case "dummy":
		return netip.MustParseAddr("fd02:c0df:1500:1::10"), nil
	case "ec2":
		return queryEC2(ctx, cmp.Or(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "http://169.254.169.254"))
	}
	all, err := Addresses()
	if err != nil {
		return netip.Addr{}, err
	}
	return firstGlobal(all, resolver)
}

// Addresses returns this machine's IP addresses.
func Addresses() (all []netip.Addr, err error) {
	networks, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list this machine's addresses: %w", err)
	}
	for _, n := range networks {
		if p, err := netip.ParsePrefix(n.String()); err == nil {
			all = append(all, p.Addr())
		}
	}
	return all, nil
}

func firstGlobal(all []netip.Addr, family string) (netip.Addr, error) {
	for _, ip := range all {
		if ip.IsGlobalUnicast() && ip.Is6() == (family == "ipv6") {
			return ip, nil
		}
	}
	return netip.Addr{}, fmt.Errorf("this machine has no global %s address", family)
}

// queryEC2 returns the first IPv6 address of the instance's first interface.
func queryEC2(ctx context.Context, endpoint string) (netip.Addr, error) {
	var token string
	ask := func(method, path string) (firstLine string, err error) {
		ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
		defer cancel()
		req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(endpoint, "/")+"/latest/"+path, nil)
		if err != nil {
			return "", err
		}
		if method == http.MethodPut {
			req.Header.Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		} else if token != "" {
			req.Header.Set("X-Aws-Ec2-Metadata-Token", token)
		}
		resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req) // no proxy, no redirect
		if err != nil {
			return "", fmt.Errorf("fetch %s: %w", req.URL, err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return "", fmt.Errorf("fetch %s: %s", req.URL, resp.Status)
		}
		body, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
		firstLine, _, _ = strings.Cut(string(body), "\n")
		return strings.TrimSpace(firstLine), err
	}
	token, _ = ask(http.MethodPut, "api/token") // IMDSv1 needs no token
	mac, err := ask(http.MethodGet, "meta-data/mac")
	if err != nil {
		return netip.Addr{}, err
	}
	ip, err := ask(http.MethodGet, "meta-data/network/interfaces/macs/"+mac+"/ipv6s")
	if err != nil {
		return netip.Addr{}, err
	}
	return netip.ParseAddr(ip)
}
