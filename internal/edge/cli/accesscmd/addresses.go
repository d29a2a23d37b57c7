package accesscmd

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// lookupTimeout bounds the check whether a name stands for this machine.
const lookupTimeout = 2 * time.Second

// issue sends a request for a user's file or link, of which want is a part. Unless the admin has chosen a host, it tells
// the daemon through which one it was reached.
func issue(
	ctx context.Context, a *cmdutil.App, want *skepv1.CertificateRequest, req cmdutil.Request[*skepv1.UserCertificateResponse],
) (*skepv1.UserCertificateResponse, error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return nil, err
	}
	if want.GetHost() == "" {
		want.Connected = connectedHost(ctx, a.Hosts(), d.DaemonHost())
	}
	return cmdutil.Send(ctx, d, req)
}

// connectedHost returns the name or address of the daemon in use, or "" if that would not lead there from other machines.
// The daemon is one of hosts, without its user and port of SSH.
func connectedHost(ctx context.Context, hosts []string, daemon string) string {
	var host string
	if u, err := url.Parse(daemon); err == nil && u.Scheme == "tcp" {
		host = u.Hostname()
	}
	for _, address := range hosts {
		if server, err := sshconn.NewServer(address); err == nil && server.URL() == daemon {
			host = server.DirectHost(ctx)
			break
		}
	}
	host = strings.TrimSuffix(host, ".")
	if !users.IsRemoteHost(host) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // the connection has shown that the name works
	if slices.ContainsFunc(found, netip.Addr.IsLoopback) {
		return ""
	}
	return host
}

// describeAddresses tells an admin where the file of a user connects.
func describeAddresses(user string, addresses []string) string {
	return fmt.Sprintf("The file connects to %s.\nIf the user cannot reach that, write another: skep user renew %s --manager HOST",
		strings.Join(addresses, ", or else to "), user)
}

// noteAddresses prints describeAddresses while standard output has the file.
func noteAddresses(a *cmdutil.App, user string, addresses []string) {
	_, _ = fmt.Fprintln(a.Err, describeAddresses(user, addresses)) // a write error cannot be reported
}
