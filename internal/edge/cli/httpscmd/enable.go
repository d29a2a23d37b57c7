package httpscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func enableCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "enable",
		Short: "Enable the HTTPS router, or change its settings",
		Long: `Enable the HTTPS router and reserve its ports. No process starts until a service has a route.

This command accepts the terms of service of the certificate authority, by default Let's Encrypt. The
authority is not contacted until a public name is routed. Names below .localhost, .test and .internal get
their certificates from the swarm's local authority; see skep https root.

Run it again to see the settings or to change some. Flags that you omit keep their values, and an empty
value restores the default. Changing --acme also resets --acme-root, --acme-internal, --eab and
--profile, and replaces all certificates of the previous authority. Changing --eab registers a new account.

Wildcards and hosts that the authority cannot reach need the DNS-01 challenge: --dns-server or --dns-job.`,
		Example: `  skep https enable

  # Route only on some nodes, behind a load balancer
  skep https enable --constraint node.labels.edge==true --trusted-proxy 10.0.0.0/24 --proxy-protocol

  # Use a private authority
  skep https enable --acme https://ca.example.com/acme/directory --acme-root root.pem

  # Allow wildcards
  skep https enable --dns-server ns1.example.com --dns-tsig @tsig.txt`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			req, err := enableRequest(c.Flags(), a.In)
			if err != nil {
				return err
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).EnableHTTPS, req), func(r *skepv1.EnableHTTPSResponse) error {
				return printSettings(a, r)
			})
		},
	}
	f := c.Flags()
	f.StringArray("constraint", nil, "route only on the nodes that match this placement `constraint` (repeatable)")
	f.Uint32("http-port", 80, "the `port` for HTTP")
	f.Uint32("https-port", 443, "the `port` for HTTPS")
	f.Uint32("public-port", 0, "the `port` at which clients reach HTTPS, if another one is forwarded to --https-port")
	f.StringSlice("trusted-proxy", nil, "take the client's address and protocol from this address or `range` (repeatable)")
	f.StringSlice("trusted-header", nil, "also pass on this forwarding `header` of trusted proxies, or all (repeatable)")
	f.String("on-errors", "", "the `action` if a route mostly responds with 5xx: fail a rollout that causes it (default), report or ignore")
	f.Bool("proxy-protocol", false, "expect the PROXY protocol from trusted proxies")
	f.String("acme", "", "the `URL` of the authority's ACME directory (default Let's Encrypt)")
	f.String("acme-root", "", "a PEM `file` with the root certificates that verify the directory's server")
	f.Bool("acme-internal", false, "also order names below .test and .internal from this authority")
	f.String("eab", "", "the external account as `KEY-ID:KEY`, or @FILE, or - for standard input")
	f.String("profile", "", "the `name` of the authority's certificate profile, such as shortlived")
	f.String("email", "", "the account's contact `address`")
	f.String("resolver", "", "the `address` of the DNS server for the leader's lookups (default from /etc/resolv.conf)")
	f.String("dns-server", "", "publish DNS-01 records by RFC 2136 updates to this `address`")
	f.String("dns-tsig", "", "the `key` for these updates as [ALGORITHM:]NAME:SECRET, or @FILE, or - for standard input")
	f.String("dns-job", "", "publish DNS-01 records by running a copy of this `service`")
	return c
}

// given returns the value of a flag, or nil if it was omitted.
func given[T any](f *pflag.FlagSet, name string, get func(string) (T, error)) *T {
	if !f.Changed(name) {
		return nil
	}
	value, _ := get(name) // fails only for a flag of another type
	return &value
}

func values(list *[]string) *skepv1.EnableHTTPSRequest_Values {
	if list == nil {
		return nil
	}
	return &skepv1.EnableHTTPSRequest_Values{Values: slices.DeleteFunc(*list, func(v string) bool { return v == "" })}
}

func enableRequest(f *pflag.FlagSet, stdin io.Reader) (*skepv1.EnableHTTPSRequest, error) {
	text := func(name string) *string { return given(f, name, f.GetString) }
	req := &skepv1.EnableHTTPSRequest{
		Constraints: values(given(f, "constraint", f.GetStringArray)), TrustedProxies: values(given(f, "trusted-proxy", f.GetStringSlice)),
		HttpPort: given(f, "http-port", f.GetUint32), HttpsPort: given(f, "https-port", f.GetUint32),
		PublicPort: given(f, "public-port", f.GetUint32), TrustedHeaders: values(given(f, "trusted-header", f.GetStringSlice)),
		OnErrors:      text("on-errors"),
		ProxyProtocol: given(f, "proxy-protocol", f.GetBool), Internal: given(f, "acme-internal", f.GetBool),
		Directory: text("acme"), Eab: text("eab"), Profile: text("profile"), Email: text("email"),
		Resolver: text("resolver"), DnsServer: text("dns-server"), Tsig: text("dns-tsig"), DnsJob: text("dns-job"),
	}
	if path := text("acme-root"); path != nil && *path == "" {
		req.Root = []byte{}
	} else if path != nil {
		var err error
		req.Root, err = os.ReadFile(*path)
		if err != nil {
			return nil, fmt.Errorf("--acme-root: %w", err)
		}
		if len(req.GetRoot()) == 0 {
			return nil, fmt.Errorf("--acme-root: %s is empty", *path)
		}
	}
	return req, errors.Join(readSecret("--eab", req.Eab, stdin), readSecret("--dns-tsig", req.Tsig, stdin))
}

// readSecret replaces the values @FILE and - with the content that they refer to.
func readSecret(flag string, value *string, in io.Reader) error {
	if value == nil {
		return nil
	}
	if path, ok := strings.CutPrefix(*value, "@"); ok {
		file, err := os.Open(path)
		if err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
		defer file.Close() //nolint:errcheck // only read
		in = file
	} else if *value != "-" {
		return nil
	}
	data, err := io.ReadAll(io.LimitReader(cmdutil.DecodeText(in), 4<<10))
	if err != nil {
		return fmt.Errorf("%s: %w", flag, err)
	}
	*value = strings.TrimSpace(string(data))
	if *value == "" {
		return fmt.Errorf("%s: the input is empty", flag)
	}
	return nil
}

func printSettings(a *cmdutil.App, r *skepv1.EnableHTTPSResponse) error {
	s, acme := r.GetSettings(), r.GetSettings().GetAcme()
	only := func(on bool, text string) string {
		if on {
			return text
		}
		return ""
	}
	a.Infof("HTTPS is enabled: %d of %d nodes route on ports %d and %d.\n",
		r.GetRoutingNodes(), r.GetNodes(), s.GetHttpPort(), s.GetHttpsPort())
	rows := slices.DeleteFunc([][]string{
		{"constraint", strings.Join(s.GetConstraints(), ", ")},
		{"trusted-proxy", strings.Join(s.GetTrustedProxies(), ", ")},
		{"trusted-header", only(len(s.GetTrustedProxies()) > 0, cmp.Or(strings.Join(s.GetTrustedHeaders(), ", "), "all"))},
		{"public-port", only(s.GetPublicPort() != 0, fmt.Sprint(s.GetPublicPort()))},
		{"on-errors", cmp.Or(s.GetOnErrors(), routes.ReportErrors)},
		{"proxy-protocol", only(s.GetProxyProtocol(), "true")},
		{"acme", acme.GetDirectory()},
		{"acme-root", only(acme.GetRoot() != "", "set")},
		{"acme-internal", only(acme.GetInternal(), "true")},
		{"eab", acme.GetEabKeyId()},
		{"profile", acme.GetProfile()},
		{"email", acme.GetEmail()},
		{"resolver", acme.GetResolver()},
		{"dns-server", acme.GetDnsServer()},
		{"dns-tsig", acme.GetTsigName()},
		{"dns-job", acme.GetDnsJob()},
	}, func(row []string) bool { return row[1] == "" })
	if err := a.Table([]string{"SETTING", "VALUE"}, rows); err != nil {
		return err
	}
	terms := only(acme.GetDirectory() == certs.LetsEncrypt, "Let's Encrypt (https://letsencrypt.org/repository/)")
	a.Infof("\nRouting a public name accepts the terms of service of %s.", cmp.Or(terms, "this authority"))
	a.Infof("To route a service, give it the label skep.https=HOST.")
	for _, w := range r.GetWarnings() {
		a.Infof("warning: %s", w)
	}
	return nil
}

func disableCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.DisableHTTPSRequest)
	c := &cobra.Command{
		Use:   "disable",
		Short: "Stop the HTTPS router and release its ports",
		Long: `Stop the HTTPS router on all nodes and release its ports. The command is refused while services have
routes or the web UI has a name, unless you force it, which removes that name. Other settings and
certificates are kept for the next skep https enable, but certificates are not renewed meanwhile.`,
		Example: `  skep https disable`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			var ui *skepv1.ServeUIResponse
			if req.GetForce() {
				ui, _ = cmdutil.Call(c.Context(), a, (*skepclient.Client).ServedUI) // the next request reports an error
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).DisableHTTPS, req), func(r *skepv1.DisableHTTPSResponse) error {
				a.Infof("HTTPS is disabled.")
				if len(r.GetServices()) > 0 {
					a.Infof("The routes of these services are offline: %s", phrase.Few(r.GetServices()))
				}
				if host := ui.GetUi().GetHost(); host != "" {
					a.Infof("The web UI no longer has the name %s. Its sessions have ended, and its links are revoked.", host)
				}
				return nil
			})
		},
	}
	c.Flags().BoolVar(&req.Force, "force", false, "disable HTTPS even if services have routes or the web UI has a name")
	return c
}
