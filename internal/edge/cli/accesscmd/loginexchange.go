package accesscmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// exchangeToken sends a token or a code to the swarm of a login file. It retries until a timeout, which is safe because a
// repeated token gets the same certificate, and a provider refuses a code that it has redeemed.
func exchangeToken(
	ctx context.Context, a *cmdutil.App, file *loginfile.File, req *skepv1.SignInRequest, timeout time.Duration,
) (*skepv1.SignInResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client := anonymousClient(a, file)
	delay := backoff.New(backoff.Policy{First: 500 * time.Millisecond, Max: 5 * time.Second, Jitter: 0.5})
	var last error
	for {
		answer, err := client.SignIn(ctx, req)
		if err == nil {
			return answer, nil
		}
		if req.GetAccessToken() != "" && rejectsField(err, "access_token") {
			req.AccessToken = ""
			continue
		}
		if ctx.Err() != nil && last != nil {
			return nil, last // which says more than the timeout
		}
		isTemporary, err := explainSignIn(file, err)
		if !isTemporary {
			return nil, err
		}
		if last == nil {
			printWarnings(a, []string{fmt.Sprintf("retrying for %s: %v", timeout, err)})
		}
		if last = err; delay.Wait(ctx) != nil {
			return nil, last
		}
	}
}

// rejectsField reports whether an older daemon has rejected a request, without any effect, because it lacks a field.
func rejectsField(err error, name string) bool {
	refusal, ok := errors.AsType[*skepclient.Error](err)
	return ok && refusal.StatusCode == http.StatusBadRequest && strings.Contains(err.Error(), `unknown field "`+name+`"`)
}

// anonymousClient returns a client without a certificate, which connects only to the managers of a login file.
func anonymousClient(a *cmdutil.App, file *loginfile.File) *skepclient.Client {
	roots := x509.NewCertPool()
	roots.AddCert(file.Authority)
	name, _, _ := net.SplitHostPort(file.Manager) // every manager has this name in its certificate
	dialer := &tls.Dialer{
		NetDialer: &net.Dialer{Timeout: 10 * time.Second}, Config: &tls.Config{RootCAs: roots, ServerName: name, MinVersion: tls.VersionTLS12},
	}
	if len(file.OtherManagers) > 0 {
		dialer.NetDialer.Timeout = 4 * time.Second
	}
	return skepclient.NewWithTransport("tcp://"+file.Manager, &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, first := dialer.DialContext(ctx, "tcp", file.Manager)
			if first == nil {
				return conn, nil
			}
			for _, address := range file.OtherManagers {
				if conn, err := dialer.DialContext(ctx, "tcp", address); err == nil {
					a.Warn(fmt.Sprintf("switched to the manager at tcp://%s\n  tcp://%s: %v", address, file.Manager, first))
					return conn, nil
				}
			}
			return nil, first
		},
	})
}

// explainSignIn adds advice to the error of a sign-in, and reports whether another attempt may succeed.
func explainSignIn(file *loginfile.File, err error) (isTemporary bool, _ error) {
	if refusal, ok := errors.AsType[*skepclient.Error](err); ok {
		isServerFault := refusal.StatusCode >= http.StatusInternalServerError && refusal.StatusCode != http.StatusNotImplemented
		return isServerFault || refusal.StatusCode == http.StatusTooManyRequests, err
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return false, fmt.Errorf("the server at %s does not match the login file (%w): ask an admin for a new one (skep user renew %s)",
			file.Manager, untrusted.Err, file.User)
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // its URL is a placeholder
	}
	return true, fmt.Errorf("no manager answers at %s (%w): it may be down, a firewall may block the port, or the user was removed",
		strings.Join(file.Managers(), ", "), err)
}
